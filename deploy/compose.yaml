# Three nodes on one machine, with TLS and a login. See docs/operate/deploy.md.
#   docker compose -f deploy/compose.yaml up --build --detach
#   deploy/found docker compose -f deploy/compose.yaml
name: synod

x-node: &node
  image: synod:local
  pull_policy: never
  # deploy/found creates `tls`. It also creates `founding`, and removes that once the cluster has formed.
  # After that, a node with an empty volume waits to be added.
  entrypoint:
    - sh
    - -c
    - |
      trap exit TERM
      cd /var/lib/synod
      test -e tls || echo "This node waits for its keys. Run deploy/found."
      until test -e tls; do sleep 1; done
      test -e founding && exec synod node
      exec synod node --join
  environment:
    SYNOD_NODE_CLUSTER: "541ab5484aa97e54" # Choose your own, once: openssl rand -hex 8
    SYNOD_NODE_HOSTS: synod-1,synod-2,synod-3
    SYNOD_NODE_SERVICES: kv,queue,store,fs
    # A subdirectory, because the root of a volume may belong to another user.
    SYNOD_NODE_DIR: /var/lib/synod/data
    # Listening on all addresses needs no name lookup, so a node starts before DNS knows it.
    SYNOD_NODE_LISTEN_CLIENT: 0.0.0.0:7101
    SYNOD_NODE_LISTEN_PEER: 0.0.0.0:7201
    SYNOD_NODE_LISTEN_HTTP: 0.0.0.0:7301
    SYNOD_NODE_TLS_CA: /var/lib/synod/tls/ca.pem
    SYNOD_NODE_TLS_CERT: /var/lib/synod/tls/node.pem
    SYNOD_NODE_TLS_REVOKED: /var/lib/synod/tls/revoked.pem
    # The login of the health check, and of other commands inside the container.
    SYNOD_CA: /var/lib/synod/tls/ca.pem
    SYNOD_CERT: /var/lib/synod/tls/node.pem
  read_only: true
  cap_drop: [ALL]
  restart: unless-stopped
  stop_grace_period: 30s
  healthcheck:
    test: [CMD, synod, status, --ready]
    interval: 10s
    timeout: 10s
    start_period: 30s

services:
  synod-1:
    <<: *node
    build:
      context: ..
      dockerfile: deploy/Containerfile
    pull_policy: build
    hostname: synod-1
    ports: ["127.0.0.1:7301:7301"]
    volumes: ["data-1:/var/lib/synod"]
  synod-2:
    <<: *node
    hostname: synod-2
    ports: ["127.0.0.1:7302:7301"]
    volumes: ["data-2:/var/lib/synod"]
  synod-3:
    <<: *node
    hostname: synod-3
    ports: ["127.0.0.1:7303:7301"]
    volumes: ["data-3:/var/lib/synod"]

volumes:
  data-1:
  data-2:
  data-3:
