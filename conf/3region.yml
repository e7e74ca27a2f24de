# Three regions with a node each. Any one region can be lost without losing an acknowledged write.
# 3replica.yml explains every key.
#
#   makoredis --config conf/3region.yml

shards: 3

nodes:
  n1: {region: us-east, zone: us-east-a, port: 6380, cluster_client_port: 7380, cluster_replica_port: 8380, http_port: 9380, dir: ./makoredis-data-3region/n1}
  n2: {region: us-west, zone: us-west-a, port: 6381, cluster_client_port: 7381, cluster_replica_port: 8381, http_port: 9381, dir: ./makoredis-data-3region/n2}
  n3: {region: eu-west, zone: eu-west-a, port: 6382, cluster_client_port: 7382, cluster_replica_port: 8382, http_port: 9382, dir: ./makoredis-data-3region/n3}

# Leaders stay here while the region is healthy, and return when it is again.
leader_region: us-east

# The election timeout has to be several times the longest round trip.
heartbeat_ms: 100
election_ms: 1500

# Simulates the distances on one machine, each way. Remove it where the nodes really are apart.
region_delay_ms:
  us-east: {us-west: 30, eu-west: 35}
  us-west: {eu-west: 65}
