# For compose.yaml; elsewhere only the targets differ. The job names are those of alerts.yml and the dashboards.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files: [/etc/prometheus/alerts.yml, /etc/prometheus/cluster-alerts.yml]

scrape_configs:
  - job_name: queengate-broker
    static_configs:
      - targets: ["broker-1:9090", "broker-2:9090", "broker-3:9090"]

  - job_name: queengate-gateway
    static_configs:
      - targets: ["gateway-1:9090", "gateway-2:9090"]

  # Every gateway reports all clusters, so this job has one target. The file holds an operator key with the scope usage.
  - job_name: queengate-clusters
    metrics_path: /api/admin/v1/metrics
    authorization: {credentials_file: /run/secrets/prometheus.key}
    static_configs:
      - targets: ["gateway-1:8080"]

  - job_name: postgres
    static_configs:
      - targets: ["postgres-exporter:9187"]
