"""makobench: TPC-C and other standard workloads for any server that speaks the Redis protocol.

It reaches servers only as a client, starts them only as processes, and imports nothing from makoredis.
"""
