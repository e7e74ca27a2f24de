# Three nodes and three shards, each a Multi-Paxos group: Mako's own configuration. 3shard.yml explains every key.
#
#   makoredis --config conf/3shard-paxos.yml

consensus: paxos
shards: 3

nodes:
  n1: {port: 6380, cluster_client_port: 7380, http_port: 9380, dir: ./makoredis-data-3shard-paxos/n1}
  n2: {port: 6381, cluster_client_port: 7381, http_port: 9381, dir: ./makoredis-data-3shard-paxos/n2}
  n3: {port: 6382, cluster_client_port: 7382, http_port: 9382, dir: ./makoredis-data-3shard-paxos/n3}
