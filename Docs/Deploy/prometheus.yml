# Scrapes three nodes and evaluates the alert rules, which expect the job name "raftlog".
global:
  scrape_interval: 5s
  evaluation_interval: 5s

rule_files: [alerts.yml]

scrape_configs:
  - job_name: raftlog
    static_configs:
      - targets: ["10.0.0.1:7080", "10.0.0.2:7080", "10.0.0.3:7080"]
