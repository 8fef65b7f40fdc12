# Three nodes, an S3 behind them, Prometheus and Grafana, on one machine: to look at, not to keep data in.
#
#   . examples/deploy/compose/secrets.sh
#   make image && docker compose up
#   curl --oauth2-bearer "$AMBERIO_ROOT_TOKEN" -X PUT --data-binary @README.md http://127.0.0.1:8081/_/api/v1/blobs/docs/readme
#   curl --oauth2-bearer "$AMBERIO_ROOT_TOKEN" http://127.0.0.1:8083/_/api/v1/blobs/docs/readme        # another node
#   curl -s http://127.0.0.1:8082/_metrics | grep ^amberio_unshipped  # what waits for the origin
#
# Grafana is at http://127.0.0.1:3000, and Prometheus with its alerts at http://127.0.0.1:9090. The node's image is
# built here, the others are pulled. For a single node, see examples/deploy/compose/one-node.yaml.

x-node: &node
  image: amberio
  environment:
    AMBERIO_SECRET: ${AMBERIO_SECRET:?read examples/deploy/compose/secrets.sh}
    KEYS: >-
      keys: [{access_key_id: root, root: true,
      secret: "${AMBERIO_ROOT_SECRET:?read examples/deploy/compose/secrets.sh}",
      token: "${AMBERIO_ROOT_TOKEN:?read examples/deploy/compose/secrets.sh}"}]
    ARCHIVE_SECRET: ${ARCHIVE_SECRET:?read examples/deploy/compose/secrets.sh}
  depends_on: {archive: {condition: service_completed_successfully}}
  restart: unless-stopped
  # The keys file must be private to the node's user, so each container writes its own.
  tmpfs: ["/etc/amberio:uid=10001,mode=700"]
  entrypoint: [sh, -c, 'umask 077 && echo "$$KEYS" > /etc/amberio/keys.yaml && exec amberio "$$@"', sh]
  stop_grace_period: 20s  # limits.lame_duck_s and drain_s
  networks: [cluster]

services:
  n1:
    <<: *node
    command: ["--config", "/etc/amberio/config.yaml", "--node", "n1"]
    ports: ["127.0.0.1:8081:8080"]
    volumes: ["n1:/disk", "./examples/deploy/compose/cluster.yaml:/etc/amberio/config.yaml:ro"]
  n2:
    <<: *node
    command: ["--config", "/etc/amberio/config.yaml", "--node", "n2"]
    ports: ["127.0.0.1:8082:8080"]
    volumes: ["n2:/disk", "./examples/deploy/compose/cluster.yaml:/etc/amberio/config.yaml:ro"]
  n3:
    <<: *node
    command: ["--config", "/etc/amberio/config.yaml", "--node", "n3"]
    ports: ["127.0.0.1:8083:8080"]
    volumes: ["n3:/disk", "./examples/deploy/compose/cluster.yaml:/etc/amberio/config.yaml:ro"]

  moto:
    image: motoserver/moto:5.1.0
    environment: {MOTO_PORT: "9000"}
    networks: [cluster]
  archive:  # makes the bucket, and ends
    image: amberio
    entrypoint: ["python3", "-c"]
    command:
      - |
        import time, urllib.request
        for _ in range(100):
            try:
                urllib.request.urlopen(urllib.request.Request("http://moto:9000/archive", method="PUT"), timeout=2)
                break
            except OSError:
                time.sleep(0.2)
        else:
            raise SystemExit("moto does not answer")
    depends_on: [moto]
    networks: [cluster]

  prometheus:
    image: prom/prometheus:v3.1.0
    volumes: ["./examples/deploy/compose/prometheus.yaml:/etc/prometheus/prometheus.yml:ro", "./examples/deploy/monitoring:/etc/monitoring:ro"]
    ports: ["127.0.0.1:9090:9090"]
    networks: [cluster]
  grafana:
    image: grafana/grafana:11.4.0
    environment:
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /etc/monitoring/dashboards/cluster.json
    volumes: ["./examples/deploy/compose/grafana:/etc/grafana/provisioning:ro", "./examples/deploy/monitoring:/etc/monitoring:ro"]
    ports: ["127.0.0.1:3000:3000"]
    depends_on: [prometheus]
    networks: [cluster]

networks:
  cluster: {}

volumes:
  n1: {}
  n2: {}
  n3: {}
