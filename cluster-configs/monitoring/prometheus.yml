# Prometheus for a Coterie cluster: put the addresses of your nodes' consoles here. docs/reference/metrics.md explains the metrics.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  - job_name: coterie
    # Consoles that other hosts reach speak HTTPS, and want a credential: coterie credential create --role reader --expires 365d --file reader.key
    scheme: https
    authorization:
      credentials_file: reader.key
    tls_config:
      # From keys/ in the data directory of any node.
      ca_file: authority.crt
    static_configs:
      - targets: ["10.20.0.11:7631", "10.20.0.12:7631", "10.20.0.13:7631"]
