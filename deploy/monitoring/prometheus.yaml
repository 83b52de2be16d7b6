# Prometheus for `streamlog dev --nodes 3`. For your cluster, name each node's operations.bind.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yaml

scrape_configs:
  # One job for each cluster, with "streamlog" in its name: rules and dashboard find it by that.
  - job_name: streamlog
    # Where nodes have operations.tls:
    # scheme: https
    # tls_config: {ca_file: ca.crt}
    static_configs:
      - targets: ["127.0.0.1:9095", "127.0.0.1:9096", "127.0.0.1:9097"]
