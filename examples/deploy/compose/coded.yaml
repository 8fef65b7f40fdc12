# What every node of six-nodes.yaml is given.
initial_cluster:
  nodes:
    - {node_id: n1, bind_addr: "0.0.0.0:8080", advertise_addr: "n1:8080", disks: [{path: /disk/n1}]}
    - {node_id: n2, bind_addr: "0.0.0.0:8080", advertise_addr: "n2:8080", disks: [{path: /disk/n2}]}
    - {node_id: n3, bind_addr: "0.0.0.0:8080", advertise_addr: "n3:8080", disks: [{path: /disk/n3}]}
    - {node_id: n4, bind_addr: "0.0.0.0:8080", advertise_addr: "n4:8080", disks: [{path: /disk/n4}]}
    - {node_id: n5, bind_addr: "0.0.0.0:8080", advertise_addr: "n5:8080", disks: [{path: /disk/n5}]}
    - {node_id: n6, bind_addr: "0.0.0.0:8080", advertise_addr: "n6:8080", disks: [{path: /disk/n6}]}
  replication: {factor: 5}  # of heads: with any two nodes down, three are left
bodies:
  rs: {k: 4, m: 2}
auth: {cluster_secret: "${AMBERIO_SECRET}"}
s3: {credentials_file: keys.yaml}
