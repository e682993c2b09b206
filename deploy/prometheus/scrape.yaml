# SPDX-License-Identifier: Apache-2.0
# Merge this into prometheus.yml. With access control, it needs a token. Any token will do, so give
# it a grant that matches no data: quorate token create metrics --grant reader:lock:nothing/
rule_files: [alerts.yaml]
scrape_configs:
  - job_name: quorate
    scrape_interval: 5s
    # scheme: https
    # tls_config: {ca_file: ca.pem}
    # authorization: {credentials_file: metrics.token}
    static_configs:
      - targets: ["10.0.0.1:8001", "10.0.0.2:8001", "10.0.0.3:8001"]
