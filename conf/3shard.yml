# Three nodes, three shards: each shard has a replica on every node, and a leader on another one. Any node takes any
# command; one that touches keys of several shards is atomic and serializable like any other.
#
#   makoredis --config conf/3shard.yml              starts all three on this machine
#   makoredis --config conf/3shard.yml --node n1    starts just one (production, containers)

# A name that all nodes of one cluster share; nodes and data of another cluster are refused.
cluster: makoredis

nodes:
  n1:
    # Number of the node, unique and never used again after the node is gone.
    id: 1
    # Address for clients and peers.
    host: 127.0.0.1
    port: 6380
    # Cluster clients are sent here by CLUSTER SLOTS. They ask every node for its keys and add up, so on this port DBSIZE,
    # KEYS and SCAN cover the shards that the node leads; on `port`, all. With TLS: `cluster_client_tls_port`.
    cluster_client_port: 7380
    # Where the other nodes connect. Default: port + 10000.
    peer_port: 16380
    # Metrics for Prometheus, health, and a page that shows the cluster; 0: none.
    http_port: 9380
    # Where this node's logs are. The members of the file count when a directory is empty.
    dir: ./makoredis-data-3shard/n1
    # Used instead while `dir` has no data and this has several shards of this node. It is also the directory of
    # 3replica.yml, whose data is left alone.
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

# Into how many shards the 16384 hash slots are divided at the first start. Later: `makoctl add-shard`, `remove-shard`.
shards: 3

# Among how many of them the slots are divided at first; 0: all. The others are empty until slots are moved to them
# (`makoctl reshard`).
first_shards: 0

# How transactions over several shards commit: `speculative`, ahead of replication, or `synchronous`, two-phase commit with
# locks that are held until everything is durable. The second is there to be compared with.
execution: speculative

# Whether each shard prefers another node as its leader, so that all nodes have work. Otherwise all prefer the first one.
prefer_spread_leaders: true

# The protocol by which replicas agree.
consensus: raft

# `sync`: on the disks of a majority. `interval`: with the operating systems of a majority, on their disks within a
# second. (`memory` is for single nodes.)
durability: sync

# How a leader makes sure that it still leads before it answers a read: by a `lease`, or by asking a `quorum` each time.
reads: lease

# What a node does with a command for another leader: `forward` it, or answer with `moved`, which cluster clients follow.
# On `cluster_client_port` it is always `moved`.
redirect: forward

# Whether clients can see the cluster (ROLE, INFO, CLUSTER). If not, each node looks like a single server, which suits
# clients that would otherwise look for the other nodes: behind a load balancer, for example.
shows_cluster: true

# A leader shows that it is there so often. A follower that hears nothing for election_ms to twice that stands for
# election. election_ms must be at least 4 × heartbeat_ms and 2 × max_clock_offset_ms. Transactions over several shards go by
# it too: one that is not prepared everywhere within half of it begins anew, and has more time then if all leaders are
# there. With far nodes it should be ten round trips.
heartbeat_ms: 50
election_ms: 500

# How far the clocks of two nodes may differ.
max_clock_offset_ms: 250

# A group of replicas that nobody has used for so long falls silent: no heartbeats, until it is wanted or a connection
# between nodes breaks. The first request after that takes a round trip more. 0: never. Takes effect with max_staleness_ms
# of at least 1000.
quiesce_ms: 5000

# A READONLY session gets an error instead of an answer that could be older than this.
max_staleness_ms: 10000

# Delays everything between nodes; for tests and benchmarks only.
peer_delay_ms: 0

# Anything that CONFIG SET takes, by its Redis name.
parameters:
  maxmemory: 0
