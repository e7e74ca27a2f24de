"""`python -m makoredis.admin.makoctl`: the same as the command `makoctl`."""

import sys

from makoredis.admin.ctl.makoctl import main

if __name__ == "__main__":
    sys.exit(main())
