"""Lowers constants of the source, so that little data reaches them. `settings` has more such rows."""

import ast
import sys
from contextlib import ExitStack
from functools import cache
from importlib.machinery import ExtensionFileLoader
from unittest.mock import patch

from makoredis.admin.tools import rdb_tool  # noqa: F401
from makoredis.boot.offline import salvage  # noqa: F401 - only imported modules are patched, and tools load late
from makoredis.copying.from_redis import follow  # noqa: F401
from tools.server_command import ROOT

LIMITS: dict[str, tuple[float, ...]] = {
    "block_capture.PARTNERS_MAX": (0,),
    "blocks.SMALL_BYTES": (60, 400),
    "blocks.WORN_SHARE": (1, 100),
    "chunked_stream.PIECE_BYTES": (300, 1000),
    "compression.SAMPLE_COUNT": (12,),
    "distance.FAR_SECONDS": (0,),
    "distance.SAMPLES": (1,),
    "data.eviction.PAGES_FROM_KEYS": (1, 8),
    "expiry.RESTING_KEYS_PER_STEP": (1, 3),
    "fetching.RUNS_MAX": (1, 2),
    "history.CHANGES_MAX": (1, 5),
    "history.KEYS_MAX": (1, 3),
    "history.LAG_MAX_US": (0,),
    "home_last.LOANS_MAX": (1, 2),
    "homes.HOT_COUNT": (0, 40, 10**9),
    "homes.RIVAL_SHARE_MAX": (1.0,),
    "limits.COMMANDS_MAX": (1, 3),
    "limits.LOGGED_BYTES_MAX": (10, 100),
    "limits.PIPELINE_SECONDS_MAX": (-1,),
    "limits.REPLY_BYTES_MAX": (10, 200),
    "limits.REQUEST_BYTES_MAX": (40, 300),
    "limits.SECONDS_MAX": (-1,),
    "loader.SNAPSHOT_CHUNK_BYTES": (300, 3000),
    "log_owner.ENTRY_TRANSACTIONS_WAIT": (1, 4),
    "member.BYTES_MAX": (100, 1000),
    "member.NAMES_MAX": (2, 8),
    "member.SETBACKS_MAX": (0, 2),
    "reactor.OUTPUT_BYTES_PAUSE": (10, 300),
    "reactor.READ_BYTES": (20, 200),
    "reactor.REPLY_BYTES_MAX": (100, 3000),
    "reactor.REQUESTS_PER_LOOK": (1, 3),
    "replica.STEP_EFFECTS": (1, 5),
    "resting.table.PAGE_KEYS_MAX": (4,),
    "rounds.PATIENCE": (0,),
    "paths.FETCHED_STEPS_MAX": (2, 4),
    "router.REDIRECTIONS_MAX": (0, 1),
    "scheduler.GROWTHS_MAX": (0, 1),
    "scheduler.NAMES_PER_TURN": (1, 5),
    "scheduler.SECONDS_MAX": (-1,),
    "slot_migration.BATCH_KEYS": (1, 3),
    "slot_migration.SCAN_KEYS": (1, 3),
    "timing.LOGGED_EXCESS_BYTES": (-1000, -50),
    "timing.LONG_BYTES": (10, 60),
    "undecided.REFUSED_MAX": (2, 10),
    "uses.RECENT_MAX": (0, 5),
    "values.ELEMENTS_PER_CHANGE": (0,),
    "values.WEIGHT_MIN": (0, 2),
    "window.IN_FLIGHT_MAX": (2, 8),
    "write_times.WRITES_MAX": (2, 20),
}
"""By module and name, what may be much lower in a run, so that it is reached."""


def set_limit(stack: ExitStack, name: str, value: float) -> bool:
    """Sets a constant of a module, wherever that is in the package, and the copies that others have imported.

    Returns False for one that the compiler has inlined.
    """
    module_name, constant = name.rsplit(".", 1)
    modules = [each for key, each in sys.modules.items() if key.startswith("makoredis.") and constant in vars(each)]
    homes = [each for each in modules if each.__name__.endswith(f".{module_name}")]
    if len(homes) != 1:
        raise LookupError(f"{name} in LIMITS has moved or is gone")
    is_compiled = isinstance(homes[0].__spec__.loader, ExtensionFileLoader)
    if is_compiled and f"\n{constant}: Final" in source_of(homes[0].__name__):
        return False
    real = vars(homes[0])[constant]
    for each in modules:
        if each is homes[0] or (vars(each)[constant] is real and constant in imported_names(each.__name__)):
            stack.enter_context(patch.object(each, constant, value))
    return True


@cache
def source_of(module: str) -> str:
    path = ROOT / module.replace(".", "/")
    return (path / "__init__.py" if path.is_dir() else path.with_suffix(".py")).read_text(encoding="utf-8")


@cache
def imported_names(module: str) -> set[str]:
    statements = ast.parse(source_of(module)).body
    return {alias.name for each in statements if isinstance(each, ast.ImportFrom) for alias in each.names}
