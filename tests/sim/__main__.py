"""`python -m tests.sim [--sources] …` is `make sim`: the simulations of `run`, by default on the compiled build.

Users run the compiled modules, which check types that the sources do not. `--sources` needs no build, and also lowers
the limits that are `Final`, which the compiler has inlined.
"""

import sys

from tests.sim.compiled import use_compiled_build
from tools.server_command import is_current

if __name__ == "__main__":
    if "--sources" not in sys.argv and not {"-h", "--help"} & {*sys.argv}:
        if not is_current():
            sys.exit("The installed package is not that of these sources: run 'make setup', or pass --sources.")
        use_compiled_build()
    from tests.sim.run import main

    sys.exit(main(sys.argv[1:]))
