# Three nodes, one shard. Every write is on the disks of two nodes before it is acknowledged, so the cluster survives
# the loss of any one node.
#
#   makoredis --config conf/3replica.yml              starts all three on this machine
#   makoredis --config conf/3replica.yml --node n1    starts just one (production, containers)

# Name of the cluster, the same on all nodes. Nodes and data directories of another cluster are refused.
cluster: makoredis

nodes:
  n1:
    # Unique id of the node. Do not reuse the id of a removed node.
    id: 1
    # Address to listen on for clients and peers: IPv4, IPv6 or a host name.
    host: 127.0.0.1
    port: 6380
    # Port for TLS clients; 0: none. Needs the certificates under `parameters` below.
    tls_port: 0
    # Where cluster clients are sent, without and with TLS; 0: to the ports above. Needed with several shards.
    cluster_client_port: 0
    cluster_client_tls_port: 0
    # Where a leader is also listed as a replica, for cluster clients that read in their own zone; 0: nowhere.
    cluster_replica_port: 0
    cluster_replica_tls_port: 0
    # Where the node is a Sentinel and nothing else, without and with TLS; 0: nowhere.
    sentinel_port: 0
    sentinel_tls_port: 0
    # Port for the other nodes. Default: port + 10000.
    peer_port: 16380
    # Port for Prometheus metrics, health checks and the console; 0: none.
    http_port: 9380
    # Where the node runs. A shard's replicas are spread over regions and zones, and never share a machine.
    region: ""
    zone: ""
    machine: ""
    # An observer stores data and serves READONLY clients, but does not vote.
    observer: false
    # Data directory. The node list of this file applies only while the directory is empty; after that, change the
    # membership with `makoctl add`, `remove` and `replace`. Give a node that you add later `join: true`: it starts
    # empty and waits to be added.
    dir: ./makoredis-data/n1
    join: false
    # A witness votes but stores no data, never leads and is not advertised to clients. Use it as a cheap third machine.
    witness: false
    # Behind NAT or a container's port mapping: the addresses that clients and other nodes should connect to. Empty or
    # 0: the address the node listens on. With `host: 0.0.0.0`, other nodes dial `announce_host`.
    announce_host: ""
    announce_port: 0
    announce_tls_port: 0
    announce_cluster_client_port: 0
    announce_cluster_client_tls_port: 0
    announce_cluster_replica_port: 0
    announce_cluster_replica_tls_port: 0
    announce_sentinel_port: 0
    announce_sentinel_tls_port: 0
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

# Number of shards that share the 16384 hash slots. See 3shard.yml for the keys that apply to several shards:
# `first_shards` and `prefer_spread_leaders`.
shards: 1

# Consensus protocol. `raft`: only an up-to-date replica can be elected. `paxos`: any replica can, and it fetches
# missing entries before it leads. You can switch protocols one node at a time.
consensus: raft

# Whether eligible writes commit in one round trip from any node (Jetpack): `never`, `always` or `adaptive`.
fast_path: never

# Voting replicas per shard; 0: every node has every shard. With a factor, the replicas of a node that is down for
# dead_after_ms are rebuilt on other nodes. See 6node.yml. `makoctl set` changes the next four keys at run time.
replication_factor: 0
dead_after_ms: 300000

# Where leaders stay while that is possible: in a region, or on the node of this name.
leader_region: ""
preferred_leader: ""

# When a write is acknowledged. `sync`: once a majority has it on disk. `interval`: once a majority has handed it to the
# operating system; it reaches their disks within a second. A cluster of several shards syncs every write in either
# case. (`memory` is for a single node only.)
durability: sync

# How a leader confirms its leadership before it serves a read. `lease`: a majority has promised not to elect another
# leader for a short time; clocks must run at about the same rate. `quorum`: the leader checks with a majority once per
# batch of reads; this needs no clock and costs one round trip.
reads: lease

# How a node handles a command whose leader is another node: `forward` it, or reply `moved` for cluster clients to
# follow.
redirect: forward

# Whether ROLE, INFO and CLUSTER show the other nodes. If false, each node looks like a standalone server, which suits
# clients behind a load balancer.
shows_cluster: true

# Whether `http_port` also serves keys and membership changes, to the same users as the Redis port.
http_api: false

# A leader sends a heartbeat every heartbeat_ms. The first follower starts an election after election_ms
# without one. election_ms must be at least 4 × heartbeat_ms and 2 × max_clock_offset_ms.
heartbeat_ms: 50
election_ms: 500

# A node refuses a peer whose clock is ahead by more than this.
max_clock_offset_ms: 250

# A replica group that is idle for this long quiesces: it sends no heartbeats until a request arrives or a peer
# connection breaks. That first request takes one more round trip. 0: never. Needs a max_staleness_ms of at least 1000.
quiesce_ms: 5000

# A READONLY connection gets an error if the replica's data may be older than this.
max_staleness_ms: 10000

# After this many bytes of log, the node writes a checkpoint and deletes the log before it. If many keys have
# changed, a large shard waits until the log is half of its data.
checkpoint_log_bytes: 67108864

# Log kept in memory for replicas that fall behind. A replica that misses more gets a snapshot.
log_keep_bytes: 67108864

# With less free disk space than this, a node refuses writes and transfers its leadership.
disk_free_bytes_min: 268435456

# Space reserved in the data directory and released when the disk is full, so that the node can still run and restart.
# Must be more than 67108864 (two write buffers of the store), or 0 for none.
disk_ballast_bytes: 134217728

# Artificial delay of all messages between nodes. For tests and benchmarks only.
peer_delay_ms: 0
# The same for pairs of regions, such as {east: {west: 30}}.
region_delay_ms: {}

# Redis parameters, with the names that CONFIG SET uses. TLS needs tls-cert-file, tls-key-file and tls-ca-cert-file;
# `tls-cluster: yes` also encrypts traffic between nodes. Nodes that are not on loopback need the same secret in
# `masterauth`. To keep a secret out of this file, write `{env: NAME}` or `{file: PATH}`.
parameters:
  maxmemory: 0
