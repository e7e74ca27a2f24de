# One node, one shard. These are the defaults of `makoredis` without a configuration file.
#
#   makoredis --config conf/single.yml

# Name of the cluster. A data directory of another cluster is refused.
cluster: makoredis

nodes:
  n1:
    # Unique id of the node. Default: its position in this list.
    id: 1
    # Address to listen on for clients.
    host: 127.0.0.1
    port: 6380
    # Data directory, for the log and the checkpoints.
    dir: ./makoredis-data

# Number of shards that share the 16384 hash slots.
shards: 1

# When a write reaches the disk. `sync`: before its reply. `interval`: within a second, like Redis's appendfsync
# everysec. `memory`: only at SAVE and at a clean shutdown, like Redis without AOF.
durability: sync

# Redis parameters, with the names that CONFIG SET uses.
parameters:
  maxmemory: 0
  timeout: 0
