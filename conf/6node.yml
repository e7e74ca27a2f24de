# Six nodes in three zones. Each of the 12 shards has one replica in every zone, so a node holds half of the data.
# A whole zone can be lost. 3replica.yml explains every key.
#
#   makoredis --config conf/6node.yml

shards: 12
replication_factor: 3

nodes:
  n1: {zone: a, port: 6380, cluster_client_port: 7380, cluster_replica_port: 8380, http_port: 9380, dir: ./makoredis-data-6node/n1}
  n2: {zone: b, port: 6381, cluster_client_port: 7381, cluster_replica_port: 8381, http_port: 9381, dir: ./makoredis-data-6node/n2}
  n3: {zone: c, port: 6382, cluster_client_port: 7382, cluster_replica_port: 8382, http_port: 9382, dir: ./makoredis-data-6node/n3}
  n4: {zone: a, port: 6383, cluster_client_port: 7383, cluster_replica_port: 8383, http_port: 9383, dir: ./makoredis-data-6node/n4}
  n5: {zone: b, port: 6384, cluster_client_port: 7384, cluster_replica_port: 8384, http_port: 9384, dir: ./makoredis-data-6node/n5}
  n6: {zone: c, port: 6385, cluster_client_port: 7385, cluster_replica_port: 8385, http_port: 9385, dir: ./makoredis-data-6node/n6}
