# Three nodes, one shard: every write is on the disks of two of them before it is acknowledged, and any one of them may
# be lost.
#
#   makoredis --config conf/3replica.yml              starts all three on this machine
#   makoredis --config conf/3replica.yml --node n1    starts just one (production, containers)

# A name that all nodes of one cluster share; nodes and data of another cluster are refused.
cluster: makoredis

nodes:
  n1:
    # Number of the node, unique and never used again after the node is gone.
    id: 1
    # Address for clients and peers: of IPv4 or IPv6, or a name.
    host: 127.0.0.1
    port: 6380
    # For clients that speak TLS; 0: nowhere. It takes certificates: see `parameters` below.
    tls_port: 0
    # Where cluster clients are sent, without and with TLS; 0: to the ports above. Needed with several shards.
    cluster_client_port: 0
    cluster_client_tls_port: 0
    # Where the other nodes connect. Default: port + 10000.
    peer_port: 16380
    # Metrics for Prometheus, health, and a page that shows the cluster; 0: none.
    http_port: 9380
    # Where this node's log and checkpoints are. The members of the file count when a directory is empty; from then on
    # the directory knows who they are, and they change by `MAKO ADD`, `REMOVE` and `REPLACE` alone. A node that comes
    # later has `join: true`: it begins empty and waits to be added.
    dir: ./makoredis-data/n1
    join: false
    # Votes, but keeps no data: a third machine that only has to break ties. It never leads, and is not for clients.
    witness: false
    # Behind NAT or a container's port mapping: what clients are told, and what the other nodes dial. Empty or 0: what
    # the node listens on. With `host: 0.0.0.0` the other nodes dial `announce_host`.
    announce_host: ""
    announce_port: 0
    announce_tls_port: 0
    announce_cluster_client_port: 0
    announce_cluster_client_tls_port: 0
    announce_peer_host: ""
    announce_peer_port: 0
  n2:
    id: 2
    host: 127.0.0.1
    port: 6381
    peer_port: 16381
    http_port: 9381
    dir: ./makoredis-data/n2
  n3:
    id: 3
    host: 127.0.0.1
    port: 6382
    peer_port: 16382
    http_port: 9382
    dir: ./makoredis-data/n3

# Into how many shards the 16384 hash slots are divided. `first_shards`, `execution` and `prefer_spread_leaders` are for
# several: see 3shard.yml.
shards: 1

# The protocol by which replicas agree. `raft`: only a replica that has everything is elected. `paxos`: anybody is, and
# fetches what it lacks before it leads. Nodes may be changed from one to the other one by one.
consensus: raft

# `sync`: on the disks of a majority. `interval`: with the operating systems of a majority, on their disks within a
# second. (`memory` is for single nodes.)
durability: sync

# How a leader makes sure that it still leads before it answers. `lease`: a majority has promised to elect nobody else for
# a moment, which needs clocks that run about equally fast. `quorum`: it asks a majority once for all that came in since it
# asked last, which needs no clock and takes one more round trip.
reads: lease

# What a node does with a command for another leader: `forward` it, or answer with `moved`, which cluster clients follow.
redirect: forward

# Whether clients can see the cluster (ROLE, INFO, CLUSTER). If not, each node looks like a single server, which suits
# clients that would otherwise look for the other nodes: behind a load balancer, for example.
shows_cluster: true

# A leader shows that it is there so often. A follower that hears nothing for election_ms to twice that stands for
# election. election_ms must be at least 4 × heartbeat_ms and 2 × max_clock_offset_ms.
heartbeat_ms: 50
election_ms: 500

# A node refuses peers whose clock is further ahead than this.
max_clock_offset_ms: 250

# A group of replicas that nobody has used for so long falls silent: no heartbeats, until it is wanted or a connection
# between nodes breaks. The first request after that takes a round trip more. 0: never. Takes effect with max_staleness_ms
# of at least 1000.
quiesce_ms: 5000

# A READONLY session gets an error instead of an answer that could be older than this.
max_staleness_ms: 10000

# A checkpoint is written, and the log before it deleted, when so much log has come since the last one. It bounds how
# much a start has to replay.
checkpoint_log_bytes: 67108864

# How much of the log stays in memory for nodes that were away; one that misses more is sent a snapshot.
log_keep_bytes: 67108864

# With less free space than this below its directory a node takes no writes, and hands the leadership away.
disk_free_bytes_min: 268435456

# Reserved in the directory, and given up when the disk is full: to go on, or to start, takes some space. More
# than 67108864 (two of the store's write buffers), or 0: none.
disk_ballast_bytes: 134217728

# Delays everything between nodes; for tests and benchmarks only.
peer_delay_ms: 0

# Anything that CONFIG SET takes, by its Redis name. TLS takes tls-cert-file, tls-key-file and tls-ca-cert-file;
# `tls-cluster: yes` is for what the nodes say to each other. With `requirepass`, also set `masterauth`, which guards the
# peer port. Both may come from elsewhere: `{env: NAME}` or `{file: PATH}`.
parameters:
  maxmemory: 0
