# Where the Grafana of compose.yaml finds the dashboards.
apiVersion: 1
providers:
  - {name: amberio, type: file, options: {path: /etc/monitoring/dashboards}}
