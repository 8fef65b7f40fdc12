# One node with S3, gRPC and the native API at 127.0.0.1:8080. Its access key is root, with $AMBERIO_ROOT_SECRET.
#
#   . examples/deploy/compose/secrets.sh
#   make image && docker compose --file examples/deploy/compose/one-node.yaml up
services:
  n1:
    image: amberio
    command: ["--config", "/etc/amberio/config.yaml", "--node", "n1"]
    environment:
      AMBERIO_SECRET: ${AMBERIO_SECRET:?read examples/deploy/compose/secrets.sh}
      KEYS: >-
        keys: [{access_key_id: root, root: true,
        secret: "${AMBERIO_ROOT_SECRET:?read examples/deploy/compose/secrets.sh}",
        token: "${AMBERIO_ROOT_TOKEN:?read examples/deploy/compose/secrets.sh}"}]
    ports: ["127.0.0.1:8080:8080"]
    volumes: ["n1:/disk", "./node.yaml:/etc/amberio/config.yaml:ro"]
    restart: unless-stopped
    # The keys file must be private to the node's user, so each container writes its own.
    tmpfs: ["/etc/amberio:uid=10001,mode=700"]
    entrypoint: [sh, -c, 'umask 077 && echo "$$KEYS" > /etc/amberio/keys.yaml && exec amberio "$$@"', sh]
    stop_grace_period: 15s  # limits.drain_s

volumes:
  n1: {}
