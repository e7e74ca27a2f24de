# Five regions with a node each. Any two regions can be lost without losing an acknowledged write.
# 3replica.yml explains every key.
#
#   makoredis --config conf/5region.yml

nodes:
  n1: {region: us-east, zone: us-east-a, port: 6380, http_port: 9380, dir: ./makoredis-data-5region/n1}
  n2: {region: us-west, zone: us-west-a, port: 6381, http_port: 9381, dir: ./makoredis-data-5region/n2}
  n3: {region: eu-west, zone: eu-west-a, port: 6382, http_port: 9382, dir: ./makoredis-data-5region/n3}
  n4: {region: eu-north, zone: eu-north-a, port: 6383, http_port: 9383, dir: ./makoredis-data-5region/n4}
  n5: {region: ap-east, zone: ap-east-a, port: 6384, http_port: 9384, dir: ./makoredis-data-5region/n5}

# Leaders stay here while the region is healthy, and return when it is again.
leader_region: us-east

# With `adaptive`, a write from another region can commit in one round trip instead of two (Jetpack).
fast_path: never

# The election timeout has to be several times the longest round trip.
heartbeat_ms: 100
election_ms: 2500

# Simulates the distances on one machine, each way. Remove it where the nodes really are apart.
region_delay_ms:
  us-east: {us-west: 30, eu-west: 35, eu-north: 55, ap-east: 75}
  us-west: {eu-west: 65, eu-north: 80, ap-east: 50}
  eu-west: {eu-north: 20, ap-east: 100}
  eu-north: {ap-east: 120}
