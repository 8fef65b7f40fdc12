# What every node of compose.yaml is given. The secrets come from the environment, so anybody may read this.
initial_cluster:
  nodes:
    - {node_id: n1, bind_addr: "0.0.0.0:8080", advertise_addr: "n1:8080", disks: [{path: /disk/n1}]}
    - {node_id: n2, bind_addr: "0.0.0.0:8080", advertise_addr: "n2:8080", disks: [{path: /disk/n2}]}
    - {node_id: n3, bind_addr: "0.0.0.0:8080", advertise_addr: "n3:8080", disks: [{path: /disk/n3}]}
  replication: {factor: 3, min_write_replicas: 2}
auth: {cluster_secret: "${AMBERIO_SECRET}"}
s3: {credentials_file: keys.yaml, simple_keys: true}  # gRPC needs simple keys
grpc: {enabled: true}
monitoring: {anonymous: [healthz, metrics]}  # for Prometheus
archive:
  archive_type: s3
  mode: write_back
  s3:
    bucket: archive
    region: us-east-1
    endpoint: http://moto:9000
    allow_http: true
    credentials: {access_key_id: moto, secret_access_key: "${ARCHIVE_SECRET}"}
