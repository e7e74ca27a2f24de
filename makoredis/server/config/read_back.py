"""Replaces a configuration file for CONFIG REWRITE, but only if a start would read the running values from it."""

import tempfile
from collections.abc import Callable, Collection, Mapping
from pathlib import Path

from makoredis.base.config import ConfigError
from makoredis.base.files import replace_file
from makoredis.server.config.parameters import PARAMETERS, BadValue, ParameterTable
from makoredis.server.config.sentinel import SENTINEL_CHECKS, check_sentinel_parameter

WRITTEN = tuple(name for name, each in PARAMETERS.items() if each.access in ("mutable", "protected") and name != "dir")
"""CONFIG REWRITE writes these parameters. `dir` stays, because the file says what the data directory is in."""


def replace_if_read_back(
    path: Path, content: bytes, read: Callable[[Path], Mapping[str, str]], table: ParameterTable, names: Collection[str]
) -> None:
    """Raises: OSError, and ConfigError with the parameter that would change or stop the start.

    Args:
        read: returns the parameters of a file, as a start parses it.
        names: these parameters have to come from the file.
    """
    with tempfile.NamedTemporaryFile(dir=path.parent, prefix=".rewritten-", suffix=path.suffix) as draft:
        draft.write(content)
        draft.flush()
        try:
            stated = read(Path(draft.name))
        except ConfigError as error:
            raise ConfigError(str(error).replace(draft.name, str(path))) from None
    for name in names:
        try:
            if (PARAMETERS[name].normalise(stated[name]) if name in stated else table.defaults[name]) != table[name]:
                raise BadValue("the next start would read another value; set it in the file by hand")
        except BadValue as error:
            raise ConfigError(f"{name}: {error}") from None
    for name in SENTINEL_CHECKS:
        try:
            check_sentinel_parameter(table, name, table[name])
        except BadValue as error:
            raise ConfigError(f"{name}: {error}") from None
    replace_file(path, content)
