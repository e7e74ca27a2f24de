"""Tests, and the servers that they start, also have the feature level that is being built."""

import os

os.environ.setdefault("MAKOREDIS_UNFINISHED_LEVEL", "2")
