# One node with S3, gRPC and the native API at 127.0.0.1:8080, open to every user of this machine.
#
#   make image && docker compose --file examples/deploy/compose/one-node.yaml up
services:
  n1:
    image: amberio
    command: ["--config", "/etc/amberio/config.yaml", "--node", "n1"]
    environment:
      AMBERIO_SECRET: ${AMBERIO_SECRET:-only-to-look-at-not-a-secret}
    ports: ["127.0.0.1:8080:8080"]
    volumes: ["n1:/disk", "./node.yaml:/etc/amberio/config.yaml:ro"]
    restart: unless-stopped
    stop_grace_period: 15s  # limits.drain_s

volumes:
  n1: {}
