# Three nodes, three shards. Every node has a replica of each shard and leads one of them. Any node accepts any command,
# and commands that span shards are atomic and serializable.
#
#   makoredis --config conf/3shard.yml              starts all three on this machine
#   makoredis --config conf/3shard.yml --node n1    starts just one (production, containers)

# Name of the cluster, the same on all nodes. Nodes and data directories of another cluster are refused.
cluster: makoredis

nodes:
  n1:
    # Unique id of the node. Do not reuse the id of a removed node.
    id: 1
    # Address to listen on for clients and peers: IPv4, IPv6 or a host name.
    host: 127.0.0.1
    port: 6380
    # Cluster clients are sent here by CLUSTER SLOTS. They ask every node for its keys and add up, so on this port DBSIZE,
    # KEYS and SCAN cover the shards that the node leads; on `port`, all. With TLS: `cluster_client_tls_port`.
    cluster_client_port: 7380
    # Every node leads a shard here, so cluster clients see no replicas. To let them read in their own `zone`, give each
    # node a port at which it is listed as a replica, as 6node.yml does; 0: none.
    cluster_replica_port: 0
    # Port for the other nodes. Default: port + 10000.
    peer_port: 16380
    # Port for Prometheus metrics, health checks and the console; 0: none.
    http_port: 9380
    # Where the node runs, such as a rack or an availability zone. The console groups nodes by it.
    zone: ""
    # Data directory. The node list of this file applies only while the directory is empty.
    dir: ./makoredis-data-3shard/n1
    # Used instead of `dir` if `dir` is empty and this directory holds this node's sharded data. Data written with
    # 3replica.yml, which uses the same path, is left alone.
    previous_dir: ./makoredis-data/n1
  n2:
    id: 2
    host: 127.0.0.1
    port: 6381
    cluster_client_port: 7381
    peer_port: 16381
    http_port: 9381
    dir: ./makoredis-data-3shard/n2
    previous_dir: ./makoredis-data/n2
  n3:
    id: 3
    host: 127.0.0.1
    port: 6382
    cluster_client_port: 7382
    peer_port: 16382
    http_port: 9382
    dir: ./makoredis-data-3shard/n3
    previous_dir: ./makoredis-data/n3

# Number of shards that share the 16384 hash slots. To change it on a running cluster, use `makoctl add-shard` and
# `makoctl remove-shard`.
shards: 3

# Number of shards that get slots when the cluster is created; 0: all. The others stay empty until you run `makoctl
# reshard` or `rebalance`. Do not change it afterwards.
first_shards: 0

# How transactions commit, on one shard or several. `speculative`: locks are released before replication.
# `synchronous`: they are held until the writes are durable, as in classic two-phase commit; a baseline for benchmarks.
execution: speculative

# true: spread the shard leaders over the nodes. false: all shards prefer the first node.
prefer_spread_leaders: true

# Consensus protocol: `raft` or `paxos`.
consensus: raft

# When a write is acknowledged. `sync`: once a majority has it on disk. A cluster of several shards does the same with
# `interval`. (`memory` is for a single node only.)
durability: sync

# How a leader confirms its leadership before it serves a read: with a `lease`, or by checking with a `quorum`.
reads: lease

# How a node handles a command whose leader is another node: `forward` it, or reply `moved` for cluster clients to
# follow. `cluster_client_port` always replies `moved`.
redirect: forward

# Whether ROLE, INFO and CLUSTER show the other nodes. If false, each node looks like a standalone server, which suits
# clients behind a load balancer.
shows_cluster: true

# Whether `http_port` also serves keys and membership changes, to the same users as the Redis port.
http_api: false

# A leader sends a heartbeat every heartbeat_ms. The first follower starts an election after election_ms
# without one. election_ms must be at least 4 × heartbeat_ms and 2 × max_clock_offset_ms. A cross-shard transaction that
# is not prepared within half of election_ms is retried, with more time if all leaders are reachable. For distant nodes,
# set election_ms to about ten round trips.
heartbeat_ms: 50
election_ms: 500

# A node refuses a peer whose clock is ahead by more than this.
max_clock_offset_ms: 250

# A replica group that is idle for this long quiesces: it sends no heartbeats until a request arrives or a peer
# connection breaks. That first request takes one more round trip. 0: never. Needs a max_staleness_ms of at least 1000.
quiesce_ms: 5000

# A READONLY connection gets an error if the replica's data may be older than this.
max_staleness_ms: 10000

# Artificial delay of all messages between nodes. For tests and benchmarks only.
peer_delay_ms: 0

# Redis parameters, with the names that CONFIG SET uses.
parameters:
  maxmemory: 0
