# Scrapes a secure cluster. Replace the targets with names or addresses that are in the nodes' certificates.
# For the token, see docs/operate/deploy.md. Paths are relative to this file.
rule_files: [alerts.yml]
scrape_configs:
  - job_name: synod
    scheme: https
    tls_config: {ca_file: synod-ca.pem}
    authorization: {credentials_file: synod-token}
    static_configs:
      - targets: ["10.0.0.1:7301", "10.0.0.2:7301", "10.0.0.3:7301"]
