# Each alert must stay silent for a healthy cluster, and fire for the fault that it names.
rule_files: [alerts.yml]
tests:
  - interval: 1m
    input_series:
      - {series: 'up{job="synod",instance="a"}', values: 1x20}
    alert_rule_test: [{alertname: SynodNodeDown, eval_time: 20m, exp_alerts: []}]
  - interval: 1m
    input_series:
      - {series: 'up{job="synod",instance="a"}', values: 0x20}
    alert_rule_test:
      - alertname: SynodNodeDown
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, job: synod, instance: a}
            exp_annotations:
              summary: a does not answer.
              description: Start it, or replace it with synod members replace.

  - interval: 1m
    input_series:
      - {series: 'synod_backup_age_seconds{job="synod",instance="a"}', values: 0+60x30}
      - {series: 'synod_backup_interval_seconds{job="synod",instance="a"}', values: 600x30}
    alert_rule_test:
      - {alertname: SynodBackupOverdue, eval_time: 20m, exp_alerts: []}
      - alertname: SynodBackupOverdue
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: critical, job: synod, instance: a}
            exp_annotations:
              summary: a has had no complete backup for two intervals.
              description: Run synod doctor.

  - interval: 1m
    input_series:
      - {series: 'up{job="synod",instance="a"}', values: 1x20}
      - {series: 'up{job="synod",instance="b"}', values: 1x20}
      - {series: 'up{job="synod",instance="c"}', values: 0x20}
    alert_rule_test: [{alertname: SynodMajorityDown, eval_time: 20m, exp_alerts: []}]
  - interval: 1m
    input_series:
      - {series: 'up{job="synod",instance="a"}', values: 1x20}
      - {series: 'up{job="synod",instance="b"}', values: 0x20}
      - {series: 'up{job="synod",instance="c"}', values: 0x20}
    alert_rule_test:
      - alertname: SynodMajorityDown
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: critical, job: synod}
            exp_annotations:
              summary: Half of the nodes or more do not answer.
              description: Start them. Without a majority, writes fail.

  - interval: 1m
    input_series:
      - {series: 'synod_group_is_leader{job="synod",instance="a",group="0"}', values: 1x20}
      - {series: 'synod_group_commit_index{job="synod",instance="a",group="0"}', values: 9x20}
      - {series: 'synod_group_is_leader{job="synod",instance="a",group="1"}', values: 0x20}
      - {series: 'synod_group_commit_index{job="synod",instance="a",group="1"}', values: 0x20}
    alert_rule_test: [{alertname: SynodNoLeader, eval_time: 20m, exp_alerts: []}]
  - interval: 1m
    input_series:
      - {series: 'synod_group_is_leader{job="synod",instance="a",group="0"}', values: 0x20}
      - {series: 'synod_group_commit_index{job="synod",instance="a",group="0"}', values: 9x20}
      - {series: 'synod_group_is_leader{job="synod",instance="a",group="1"}', values: 0x20}
      - {series: 'synod_group_commit_index{job="synod",instance="a",group="1"}', values: 0x20}
    alert_rule_test:
      - alertname: SynodNoLeader
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: critical, job: synod, group: "0"}
            exp_annotations:
              summary: Group 0 has no leader.
              description: Run synod doctor.

  - interval: 1m
    input_series:
      - {series: 'synod_ready{job="synod",instance="a"}', values: 1 0 0 1x17}
    alert_rule_test: [{alertname: SynodNodeNotReady, eval_time: 20m, exp_alerts: []}]
  - interval: 1m
    input_series:
      - {series: 'synod_ready{job="synod",instance="a"}', values: 0x20}
    alert_rule_test:
      - alertname: SynodNodeNotReady
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, job: synod, instance: a}
            exp_annotations:
              summary: a is not ready.
              description: Its /readyz gives the reason.

  - interval: 1m
    input_series:
      - {series: 'synod_group_epoch{job="synod",instance="a",group="0"}', values: 1 2x19}
    alert_rule_test: [{alertname: SynodFrequentElections, eval_time: 20m, exp_alerts: []}]
  - interval: 1m
    input_series:
      - {series: 'synod_group_epoch{job="synod",instance="a",group="0"}', values: 1+1x20}
    alert_rule_test:
      - alertname: SynodFrequentElections
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, job: synod, group: "0"}
            exp_annotations:
              summary: Group 0 had more than three elections in 15 minutes.
              description: Check the network and the disks, or raise the election timeouts.

  - interval: 1m
    input_series:
      - {series: 'synod_disk_free_bytes{job="synod",instance="a"}', values: 2000000000x20}
    alert_rule_test: [{alertname: SynodDiskLow, eval_time: 20m, exp_alerts: []}]
  - interval: 1m
    input_series:
      - {series: 'synod_disk_free_bytes{job="synod",instance="a"}', values: 900000000x20}
    alert_rule_test:
      - alertname: SynodDiskLow
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: critical, job: synod, instance: a}
            exp_annotations:
              summary: a has less than 1 GiB of free disk space.
              description: Add space. At its reserve, the node refuses writes.

  - interval: 1m
    input_series:
      - {series: 'synod_memory_state_bytes{job="synod",instance="a"}', values: 70x10 90x10}
      - {series: 'synod_memory_quota_bytes{job="synod",instance="a"}', values: 100x21}
    alert_rule_test:
      - {alertname: SynodMemoryQuotaLow, eval_time: 10m, exp_alerts: []}
      - alertname: SynodMemoryQuotaLow
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, job: synod, instance: a}
            exp_annotations:
              summary: a uses more than 80 % of its memory quota.
              description: Delete data, or add memory. At its quota, the node refuses new data.

  - interval: 1m
    input_series:
      - {series: 'synod_log_sync_seconds_sum{job="synod",instance="a"}', values: 0+1x20}
      - {series: 'synod_log_sync_seconds_count{job="synod",instance="a"}', values: 0+100x20}
    alert_rule_test: [{alertname: SynodDiskSlow, eval_time: 20m, exp_alerts: []}]
  - interval: 1m
    input_series:
      - {series: 'synod_log_sync_seconds_sum{job="synod",instance="a"}', values: 0+20x20}
      - {series: 'synod_log_sync_seconds_count{job="synod",instance="a"}', values: 0+100x20}
    alert_rule_test:
      - alertname: SynodDiskSlow
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, job: synod, instance: a}
            exp_annotations:
              summary: Disk syncs on a take more than 100 ms on average.
              description: Use a faster disk, or move other work off it.

  - interval: 1m
    input_series:
      - {series: 'synod_client_connections_refused_total{job="synod",instance="a"}', values: 7x20}
      - {series: 'synod_http_refused_total{job="synod",instance="a"}', values: 0x20}
    alert_rule_test: [{alertname: SynodConnectionsRefused, eval_time: 20m, exp_alerts: []}]
  - interval: 1m
    input_series:
      - {series: 'synod_client_connections_refused_total{job="synod",instance="a"}', values: 7x20}
      - {series: 'synod_http_refused_total{job="synod",instance="a"}', values: 0+5x20}
    alert_rule_test:
      - alertname: SynodConnectionsRefused
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, job: synod, instance: a}
            exp_annotations:
              summary: a turns clients away.
              description: Raise max_connections or max_http_connections.

  - interval: 1m
    input_series:
      - {series: 'synod_problems{job="synod",instance="a",service="fs",severity="error"}', values: 0x20}
    alert_rule_test: [{alertname: SynodServiceError, eval_time: 20m, exp_alerts: []}]
  - interval: 1m
    input_series:
      - {series: 'synod_problems{job="synod",instance="a",service="fs",severity="error"}', values: 1x20}
    alert_rule_test:
      - alertname: SynodServiceError
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: critical, job: synod, service: fs}
            exp_annotations:
              summary: The service fs reports an error, such as lost files.
              description: Run synod doctor.

  - interval: 1m
    input_series:
      - {series: 'synod_problems{job="synod",instance="a",service="fs",severity="warning"}', values: 1x5 0x14}
    alert_rule_test: [{alertname: SynodServiceWarning, eval_time: 20m, exp_alerts: []}]
  - interval: 1m
    input_series:
      - {series: 'synod_problems{job="synod",instance="a",service="fs",severity="warning"}', values: 1x20}
    alert_rule_test:
      - alertname: SynodServiceWarning
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, job: synod, service: fs}
            exp_annotations:
              summary: The service fs reports a warning, such as missing copies.
              description: Run synod doctor.

  - interval: 1m
    input_series:
      - {series: 'synod_certificate_expiry_timestamp_seconds{job="synod",instance="a"}', values: 2000000x20}
    alert_rule_test: [{alertname: SynodCertificateExpiring, eval_time: 20m, exp_alerts: []}]
  - interval: 1m
    input_series:
      - {series: 'synod_certificate_expiry_timestamp_seconds{job="synod",instance="a"}', values: 1000000x20}
    alert_rule_test:
      - alertname: SynodCertificateExpiring
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, job: synod, instance: a}
            exp_annotations:
              summary: A certificate of a expires within 14 days.
              description: Run synod doctor, which names it.
  - interval: 1m
    input_series:
      - {series: 'synod_client_certificate_expiry_timestamp_seconds{job="synod",instance="a"}', values: 1000000x20}
      - {series: 'synod_client_certificate_expiry_timestamp_seconds{job="synod",instance="b"}', values: 0x20}
      - {series: 'synod_tls_files_rejected{job="synod",instance="a"}', values: 0x20}
      - {series: 'synod_tls_files_rejected{job="synod",instance="b"}', values: 1x20}
    alert_rule_test:
      - alertname: SynodClientCertificateExpiring
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, job: synod, instance: a}
            exp_annotations:
              summary: The certificate of a client of a expires within 14 days.
              description: Run synod access callers.
      - alertname: SynodTlsFileRejected
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, job: synod, instance: b}
            exp_annotations:
              summary: b cannot use a TLS file, and would not start with it.
              description: Run synod doctor, which names it.

  # A cluster with only the key-value store.
  - interval: 1m
    input_series:
      - {series: 'synod_is_leader{job="synod",instance="a"}', values: 0x20}
      - {series: 'synod_epoch{job="synod",instance="a"}', values: 1+1x20}
    promql_expr_test:
      - expr: count(ALERTS{alertstate="firing", group="0"})
        eval_time: 20m
        exp_samples: [{labels: "{}", value: 2}]
