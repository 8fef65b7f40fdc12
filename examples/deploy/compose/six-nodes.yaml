# Six nodes that store bodies as 4+2 shards, on one machine: to look at, not to keep data in.
#
#   . examples/deploy/compose/secrets.sh
#   make image && docker compose --file examples/deploy/compose/six-nodes.yaml up --detach
#   curl --fail --retry 10 --retry-all-errors http://127.0.0.1:8081/_/api/v1/healthz
#   head -c 20M /dev/urandom | curl --oauth2-bearer "$AMBERIO_ROOT_TOKEN" -T - http://127.0.0.1:8081/_/api/v1/blobs/videos/one
#   docker compose --file examples/deploy/compose/six-nodes.yaml kill n1 n2
#   curl --oauth2-bearer "$AMBERIO_ROOT_TOKEN" -s http://127.0.0.1:8083/_/api/v1/blobs/videos/one | wc -c

x-node: &node
  image: amberio
  environment:
    AMBERIO_SECRET: ${AMBERIO_SECRET:?read examples/deploy/compose/secrets.sh}
    KEYS: >-
      keys: [{access_key_id: root, root: true,
      secret: "${AMBERIO_ROOT_SECRET:?read examples/deploy/compose/secrets.sh}",
      token: "${AMBERIO_ROOT_TOKEN:?read examples/deploy/compose/secrets.sh}"}]
  # The keys file must be private to the node's user, so each container writes its own.
  tmpfs: ["/etc/amberio:uid=10001,mode=700"]
  entrypoint: [sh, -c, 'umask 077 && echo "$$KEYS" > /etc/amberio/keys.yaml && exec amberio "$$@"', sh]
  stop_grace_period: 20s  # limits.lame_duck_s and drain_s

services:
  n1:
    <<: *node
    command: ["--config", "/etc/amberio/config.yaml", "--node", "n1"]
    ports: ["127.0.0.1:8081:8080"]
    volumes: ["coded-n1:/disk", "./coded.yaml:/etc/amberio/config.yaml:ro"]
  n2:
    <<: *node
    command: ["--config", "/etc/amberio/config.yaml", "--node", "n2"]
    ports: ["127.0.0.1:8082:8080"]
    volumes: ["coded-n2:/disk", "./coded.yaml:/etc/amberio/config.yaml:ro"]
  n3:
    <<: *node
    command: ["--config", "/etc/amberio/config.yaml", "--node", "n3"]
    ports: ["127.0.0.1:8083:8080"]
    volumes: ["coded-n3:/disk", "./coded.yaml:/etc/amberio/config.yaml:ro"]
  n4:
    <<: *node
    command: ["--config", "/etc/amberio/config.yaml", "--node", "n4"]
    ports: ["127.0.0.1:8084:8080"]
    volumes: ["coded-n4:/disk", "./coded.yaml:/etc/amberio/config.yaml:ro"]
  n5:
    <<: *node
    command: ["--config", "/etc/amberio/config.yaml", "--node", "n5"]
    ports: ["127.0.0.1:8085:8080"]
    volumes: ["coded-n5:/disk", "./coded.yaml:/etc/amberio/config.yaml:ro"]
  n6:
    <<: *node
    command: ["--config", "/etc/amberio/config.yaml", "--node", "n6"]
    ports: ["127.0.0.1:8086:8080"]
    volumes: ["coded-n6:/disk", "./coded.yaml:/etc/amberio/config.yaml:ro"]

volumes:
  coded-n1: {}
  coded-n2: {}
  coded-n3: {}
  coded-n4: {}
  coded-n5: {}
  coded-n6: {}
