"""The keyspace, its values, and the effects that are the only way to change them (pure).

Reading order: `values` → `database` → `keyspace` → `effects` → `access`.
"""

# Compiled modules load `effects` with their shared library. Reached from `values`, that would be an import cycle.
import makoredis.data.effects  # noqa: F401
