"""`python -m makobench` is the command `makobench`."""

import sys

from makobench.cli import main

sys.exit(main())
