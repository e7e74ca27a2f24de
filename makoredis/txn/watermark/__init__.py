"""When a transaction is final: the `tracker` of all shards' watermarks covers its dependency `vectors`.

Leaders announce their watermarks in `messages`.
"""
