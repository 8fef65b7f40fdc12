# The configuration of the node in one-node.yaml, or of a single container (docs/operate/deploy.md).
initial_cluster:
  nodes:
    - {node_id: n1, bind_addr: "0.0.0.0:8080", advertise_addr: "n1:8080", disks: [{path: /disk/n1}]}
auth: {cluster_secret: "${AMBERIO_SECRET}"}
s3: {credentials_file: keys.yaml, simple_keys: true}  # gRPC needs simple keys
grpc: {enabled: true}
