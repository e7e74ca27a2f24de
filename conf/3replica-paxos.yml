# Three replicas of one shard, elected by Multi-Paxos. 3replica.yml explains every key.
#
#   makoredis --config conf/3replica-paxos.yml

consensus: paxos

nodes:
  n1: {port: 6380, http_port: 9380, dir: ./makoredis-data-3replica-paxos/n1}
  n2: {port: 6381, http_port: 9381, dir: ./makoredis-data-3replica-paxos/n2}
  n3: {port: 6382, http_port: 9382, dir: ./makoredis-data-3replica-paxos/n3}
