"""Constants that all stages of a request share."""

from typing import Final

from resp.replies import Error

ARGUMENTS_MANY: Final = 1000
"""With more a request may take long, whatever it is about (`Keyspace.begins_long`)."""
INTERNAL_ERROR = Error(b"ERR internal error, see the server's log")
"""To a request that ran into a fault of ours."""
PIPELINE_SECONDS_MAX = 0.02
"""After this no further step of a pipeline is run in the same transaction: others wait meanwhile."""
