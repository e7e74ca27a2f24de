"""`--check-config`: the configuration as it was understood, in the form of the file, with secrets masked."""

from dataclasses import asdict

import yaml

from makoredis.base.config import NODE_KEYS, OWN_KEYS, SECRET_PARAMETERS, ConfigError, FileConfig, NodeConfig
from makoredis.base.ports import PORT_PARAMETERS
from makoredis.boot.start.process import processors
from makoredis.server.acl.control import check_users
from makoredis.server.config.config import Config
from makoredis.server.config.parameters import ALIASES

MASK = "********"


def describe(file: FileConfig, node: NodeConfig, config: Config) -> str:
    """Every key, and the parameters that were given. `node` is shown with what the command line overrides.

    Raises: Fatal for what a start would refuse only once it builds the server; ConfigError if no write could succeed.
    """
    table = config.table
    check_users(config)
    if table["server_cpulist"]:
        processors(table["server_cpulist"])
    nodes = {each.name: {key: each.value(key) for key in NODE_KEYS} for each in file.nodes or [node]}
    nodes[node.name] |= {
        "host": table["bind"] if len(nodes) == 1 else node.host,
        "port": table.integer("port"),
        "tls_port": table.integer("tls-port"),
        "http_port": table.integer("http-port"),
        **{name.replace("-", "_"): table.integer(name) for name in PORT_PARAMETERS},
        "dir": config.directory,
    }
    names = sorted({ALIASES.get(name, name) for name in file.parameters} - set(OWN_KEYS))
    shown = asdict(file) | {
        "durability": config.durability,
        "http_api": table["http-api"] == "yes",
        "nodes": nodes,
        "parameters": {name: _shown(name, table[name]) for name in names},
    }
    del shown["path"]
    notes = [f"# user {name.decode(errors='replace')}: {len(rules)} rules\n" for name, *rules in config.users]
    notes += [f"# {command} is {'renamed' if name else 'disabled'}\n" for command, name in config.renamed.items()]
    if table["bind"] != nodes[node.name]["host"]:
        notes.append(f"# {node.name} listens for clients on {table['bind']}\n")
    if reason := config.why_cold_values_stay():
        notes.append(f"# warning: {reason}\n")
    if reason := _lack_of_followers(file, config.replicas_min):
        if len(file.nodes) > 1:
            raise ConfigError(f"{file.path}: {reason}")
        notes.append(f"# warning: {reason}, until other nodes have joined\n")
    return yaml.safe_dump(shown, sort_keys=False, allow_unicode=True, width=1000) + "".join(notes)


def _lack_of_followers(file: FileConfig, wanted: int) -> str:
    """Returns why the file's nodes can never meet `min-replicas-to-write`; empty if they can."""
    copies = sum(not (each.witness or each.observer) for each in file.nodes) or 1
    followers = min(copies, file.replication_factor or copies) - 1 + sum(each.observer for each in file.nodes)
    if wanted <= followers:
        return ""
    witness = " (a witness stores no data)" * any(each.witness for each in file.nodes)
    count = f"{followers} follower{'s' * (followers != 1)}"
    return f"min-replicas-to-write is {wanted}, but a shard has only {count}{witness}, so every write is refused"


def _shown(name: str, value: str) -> str | int:
    if name in SECRET_PARAMETERS and value:
        return MASK
    return int(value) if value.isascii() and value.isdigit() and str(int(value)) == value else value
