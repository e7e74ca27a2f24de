"""The commands `makoredis` (also `python -m makoredis`) and `makoctl`."""

import gc
import signal
import sys
from importlib import import_module
from typing import Any

from makoredis.base.process_list import hide_secrets


def main() -> int:
    """Runs `makoredis`. Returns the exit status."""
    hide_secrets()
    status: int = _load("makoredis.command_line").main()
    return status


def makoctl() -> int:
    """Runs `makoctl`. Returns the exit status."""
    hide_secrets()
    module = _load("makoredis.admin.ctl.makoctl")
    gc.freeze()  # or the exit would search the modules for garbage
    status: int = module.main()
    return status


def _load(name: str) -> Any:
    """A module, with all that it needs, which takes half a second or more.

    Ctrl-C meanwhile ends the process as it ends any other.
    """
    handler = signal.getsignal(signal.SIGINT)
    if handler is signal.default_int_handler:  # else it is ignored, by whoever has started this
        signal.signal(signal.SIGINT, signal.SIG_DFL)
    gc.disable()  # a tenth of that time goes into looking for garbage that is not there
    module = import_module(name)
    gc.enable()
    signal.signal(signal.SIGINT, handler)
    return module


if __name__ == "__main__":
    sys.exit(main())
