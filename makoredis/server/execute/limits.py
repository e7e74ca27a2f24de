"""The limits of requests and of the transactions that run them."""

from typing import Final

COMMANDS_MAX: Final = 256
"""Of a request; more go into the client's next one."""
REQUEST_BYTES_MAX: Final = 256 * 1024
"""Of a request's arguments, beyond its first step; and of one message with several requests."""
LOGGED_BYTES_MAX: Final = 64 * 1024
"""A request that writes stops when its replies are this long, because the log keeps them for deduplication."""
REPLY_BYTES_MAX: Final = 1024 * 1024
"""The same for a request that reads, and for all replies of one transaction: longer messages hold up heartbeats."""
SHORT_REPLY_BYTES: Final = 1024
"""A block that cannot be rolled back whole goes on when its replies are too long. Replies up to this length pass."""
KEPT_REPLY_BYTES_MAX: Final = 1024
"""A leader frees a longer reply in its deduplication table once its own client has it, since that may stay idle."""
SECONDS_MAX: Final = 0.05
"""When a batch has run this long, its requests stop after their present step."""
PIPELINE_SECONDS_MAX: Final = 0.02
"""The same for a request outside a batch, and the most that a script may take inside one."""
UNLIMITED: Final = 1 << 30
"""Seconds that no request reaches."""
