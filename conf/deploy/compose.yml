# Three replicas on one machine, with Docker Compose.
#
#   export MAKOREDIS_PASSWORD=$(openssl rand -hex 32) MAKOREDIS_SECRET=$(openssl rand -hex 32)  # keep both
#   docker compose -f conf/deploy/compose.yml up --build
#   redis-cli -p 6380 -a "$MAKOREDIS_PASSWORD"
#   docker compose -f conf/deploy/compose.yml exec n1 makoctl status
#
# Any of the three published ports takes any command. Cluster clients are told the services' names, so they have to run
# in the same network. For another node, copy a service and its volume. A node whose volume was deleted joins again.
#
# The tests run these command lines as processes. They do not run a container engine.
x-node: &node
  build: ../..
  restart: unless-stopped
  entrypoint:
    - makoredis
    - --dir=/data
    - --port=6380
    - --bind=0.0.0.0
    - --join=n1:6380,n2:6380,n3:6380
    - --requirepass
    - ${MAKOREDIS_PASSWORD:?set a password}
    - --masterauth
    - ${MAKOREDIS_SECRET:?set a secret for the nodes}
  environment:
    MAKOREDIS_PASSWORD: ${MAKOREDIS_PASSWORD}

services:
  n1:
    <<: *node
    command: [--announce-host=n1]
    ports: ["127.0.0.1:6380:6380"]
    volumes: ["n1:/data"]
  n2:
    <<: *node
    command: [--announce-host=n2]
    ports: ["127.0.0.1:6381:6380"]
    volumes: ["n2:/data"]
  n3:
    <<: *node
    command: [--announce-host=n3]
    ports: ["127.0.0.1:6382:6380"]
    volumes: ["n3:/data"]

volumes:
  n1:
  n2:
  n3:
