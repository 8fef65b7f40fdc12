# One node that serves only this machine. Copy this file to config.yaml, and run `amberio server --config config.yaml`.
# docs/tutorial/server.md adds nodes, and docs/reference/configuration.md describes the settings.

registry:
  backend: embedded
  # To record the cluster in Redis, use these lines instead:
  # backend: redis
  # redis: {url: "redis://127.0.0.1:6379"}

initial_cluster:
  nodes:
    - node_id: n1
      bind_addr: "127.0.0.1:8080"
      disks:
        - path: amberio-data-n1

# The first start writes a random secret to the file cluster.secret, beside this one. Back it up with the data.
# Nodes on several machines need this section instead:
# auth: {cluster_secret: "${AMBERIO_SECRET}"}

# Objects can be neither read nor written until there are access keys (docs/operate/security.md#accounts-and-keys):
# s3: {credentials_file: keys.yaml}
# To try the native API with curl instead, open it to all users of this machine:
# native: {anonymous: true}
