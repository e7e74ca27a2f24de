"""`python -m makoredis.admin.makoctl`: the same as the command `makoctl`."""

import sys

from makoredis.admin.ctl.makoctl import main
from makoredis.base.process_list import hide_secrets

if __name__ == "__main__":
    hide_secrets()
    sys.exit(main())
