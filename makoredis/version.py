"""The version of makoredis itself (INFO's `redis_version` is a config key and says which Redis it answers like)."""

from importlib.machinery import ExtensionFileLoader
from importlib.util import find_spec

VERSION = "0.11.0"
PREVIOUS_VERSION = "0.10.0"
"""The only other release that can run in a cluster with this one."""
MODULES = {"vectorset": 1, "bf": 80000, "ReJSON": 80000, "timeseries": 80000, "search": 80000}
"""By name, the versions of Redis's modules whose commands there are."""


def build_kind() -> str:
    """`compiled` or `uncompiled`. setup.py compiles all hot modules or none, so one of them stands for all."""
    spec = find_spec("resp.parser")
    return "compiled" if spec is not None and isinstance(spec.loader, ExtensionFileLoader) else "uncompiled"


def build_warning() -> str:
    """Returns the remark on an uncompiled server for its first line and its `ready on` line; otherwise nothing."""
    return "; uncompiled, so several times slower" * (build_kind() == "uncompiled")
