"""Redis's parameters in the configuration file: how what was typed is understood, and CONFIG REWRITE, which keeps the
file as the user wrote it and puts the changed parameters at its end."""

import os
import re
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

import yaml

from makoredis.base import scalars
from makoredis.base.config import (
    OWN_KEYS,
    ConfigError,
    FileConfig,
    NodeConfig,
    load_config,
    read_document,
    typed_parameters,
)
from makoredis.base.ports import PORT_PARAMETERS
from makoredis.base.yaml_text import as_text
from makoredis.server.config.parameters import ALIASES, PARAMETERS, BadValue, ParameterTable
from makoredis.server.config.read_back import WRITTEN, replace_if_read_back

MARK = "# Written by CONFIG REWRITE. What stands below replaces every other `parameters:` of this file.\n"
_PARAMETERS = re.compile(r"^parameters:.*\n?(?:(?:#.*\n|[ \t]*\n)*[ \t]+\S.*\n?)*", re.MULTILINE | re.IGNORECASE)
"""The block whose values are in the new one: all lines that are indented, and what is between them."""
_PATHS = re.compile(r"aclfile|audit-log|logfile|pidfile|unixsocket|tls-.*-(file|dir)")
_ENTRY_KEYS = {"bind": "host", "availability-zone": "zone"}
_ENTRY_KEYS |= {name: name.replace("-", "_") for name in ("port", "tls-port", *PORT_PARAMETERS)}
"""These parameters have a key in a node's entry, which goes first. In a file of several nodes, they need it."""
_IN_SECONDS = ("timeout", "tcp-keepalive")
_IN_MILLISECONDS = ("busy-reply-threshold", "latency-monitor-threshold")


def understood(file: FileConfig) -> dict[str, str]:
    """The parameters of a file by their canonical names, as CONFIG SET would take them. Raises: ConfigError."""
    values = {}
    for typed, text in file.parameters.items():
        try:
            values[_canonical(typed)] = _converted(_canonical(typed), text)
        except ValueError as error:
            raise ConfigError(f"{file.path or 'command line'}: {typed}: {text!r} {error}") from None
    return values


def parameters_of(path: Path) -> dict[str, str]:
    """Returns the parameters of a YAML file as a start takes them. Raises: ConfigError."""
    return understood(load_config(path))


def _canonical(name: str) -> str:
    known = name if name in PARAMETERS or name in ALIASES else name.replace("_", "-")
    return ALIASES.get(known, known) if known in PARAMETERS or known in ALIASES else name


def _converted(name: str, text: str) -> str:
    """Raises: ValueError."""
    parameter = PARAMETERS.get(name)
    if parameter is None:
        return text  # refused where it is set
    if _PATHS.fullmatch(name):
        return text if os.path.lexists(text) else scalars.expand_path(text)
    if {parameter.default, *parameter.choices} & {"yes", "no"}:
        flag = scalars.boolean(text)
        return text.lower() if flag is None else "yes" if flag else "no"
    if parameter.kind in ("memory", "memory_or_percent") and not text.endswith("%"):
        return str(scalars.number(text, scalars.BYTES))
    if parameter.kind in ("integer", "module_integer"):
        if name.endswith("-ms") or name in _IN_MILLISECONDS:
            return str(scalars.number(text, scalars.MILLISECONDS))
        return str(scalars.number(text, scalars.SECONDS if name in _IN_SECONDS else scalars.NO_UNITS))
    return text.removeprefix("0o") if parameter.kind == "permissions" else text


def rewrite(file: str, table: ParameterTable, node: str = "", at_start: Mapping[str, str] | None = None) -> None:
    """Writes every parameter that differs from its default into the file, atomically. Those that count at start only
    are kept as they stand there, and so are those that have not changed: a secret from the environment stays there.

    Args:
        node: the name of this node's entry, which has its address and ports. That entry is not rewritten.
        at_start: the values with which the node has started, if any may have changed.
    Raises: OSError, ConfigError if the file is not valid any more, or could not have some value.
    """
    path = Path(file)
    text = as_text(path.read_bytes()).replace(MARK, "")
    typed = typed_parameters(path, read_document(path).get("parameters", {}))
    changed = {_canonical(name): value for name, value in typed}
    config, in_file = load_config(path), ParameterTable()
    own_keys = OWN_KEYS.keys() - config.parameters.keys()
    names = sorted({*WRITTEN} - own_keys - _of_entry(config, node, table, at_start or table.values))
    for name, value in understood(config).items():
        with suppress(KeyError, BadValue):  # edited since the start: it stays for the next start to refuse
            in_file.set_at_start(name, value)
    for name in names:
        if table[name] != in_file[name]:
            changed[name] = table[name]
            if table[name] == PARAMETERS[name].default and name not in OWN_KEYS:
                del changed[name]
    kept = _PARAMETERS.sub("", text)
    block = yaml.safe_dump({"parameters": changed}, sort_keys=True) if changed else ""
    content = (kept.rstrip("\n") + "\n" + (MARK + block if block else "")).encode()
    replace_if_read_back(path, content, parameters_of, table, names)


def _of_entry(config: FileConfig, node: str, table: ParameterTable, at_start: Mapping[str, str]) -> set[str]:
    """Returns the parameters that the node's entry decides. Raises: ConfigError if one has changed, and it has not."""
    entry = next((each for each in config.nodes if each.name == node), NodeConfig(node, 1))
    is_shared = len(config.nodes) > 1
    keys = {name: key for name, key in _ENTRY_KEYS.items() if is_shared or name in OWN_KEYS or entry.value(key)}
    if "port" in config.parameters:
        del keys["port"]
    for name, key in keys.items():
        if table[name] not in (at_start[name], str(entry.value(key))):
            raise ConfigError(f"{name} has a key of its own; first set 'nodes.{node}.{key}: {table[name]}' there")
    return {*keys}
