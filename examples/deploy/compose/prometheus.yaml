# What Prometheus of compose.yaml asks, and how often.
global: {scrape_interval: 5s}
rule_files: [../monitoring/alerts.yaml]
scrape_configs:
  - job_name: amberio
    metrics_path: /_metrics
    static_configs: [{targets: ["n1:8080", "n2:8080", "n3:8080"]}]
