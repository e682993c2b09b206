# SPDX-License-Identifier: Apache-2.0
global: {scrape_interval: 5s, evaluation_interval: 5s}
rule_files: [alerts.yaml]
scrape_configs:
  - job_name: quorate
    static_configs:
      - targets: ["db1:8001", "db2:8001", "db3:8001"]
