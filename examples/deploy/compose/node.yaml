# The configuration of the node in one-node.yaml. For access keys, see docs/operate/access.md.
initial_cluster:
  nodes:
    - {node_id: n1, bind_addr: "0.0.0.0:8080", advertise_addr: "n1:8080", disks: [{path: /disk/n1}]}
auth: {cluster_secret: "${AMBERIO_SECRET}"}
s3: {anonymous: true}
native: {anonymous: true}
grpc: {enabled: true}
monitoring: {anonymous: [healthz, metrics]}
