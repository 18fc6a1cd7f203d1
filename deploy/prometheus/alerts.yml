# Alert rules for Prometheus. Scrape each cluster as one job whose name contains "synod", as prometheus.yml does.
# Test: promtool test rules deploy/prometheus/alerts.test.yml
groups:
  - name: synod
    rules:
      - alert: SynodNodeDown
        expr: up{job=~".*synod.*"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not answer."
          description: Start it, or replace it with synod members replace.
      - alert: SynodMajorityDown
        expr: sum by (job) (up{job=~".*synod.*"}) <= count by (job) (up{job=~".*synod.*"}) / 2
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Half of the nodes or more do not answer."
          description: Start them. Without a majority, writes fail.
      # A joining node also hosts groups that its cluster never started. They have committed nothing.
      # A node with only the key-value store, group 0, exports no series per group.
      - alert: SynodNoLeader
        expr: >-
          sum by (job, group) (synod_group_is_leader) == 0
          and on (job, group) max by (job, group) (synod_group_commit_index) > 0
          or label_replace(sum by (job) (synod_is_leader) == 0, "group", "0", "", "")
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Group {{ $labels.group }} has no leader."
          description: Run synod doctor.
      - alert: SynodNodeNotReady
        expr: synod_ready == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is not ready."
          description: Its /readyz gives the reason.
      # Only nodes with a [backup] table export these series.
      - alert: SynodBackupOverdue
        expr: synod_backup_age_seconds > 2 * synod_backup_interval_seconds
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has had no complete backup for two intervals."
          description: Run synod doctor.
      - alert: SynodFrequentElections
        expr: >-
          max by (job, group) (changes(synod_group_epoch[15m])) > 3
          or label_replace(max by (job) (changes(synod_epoch[15m])) > 3, "group", "0", "", "")
          unless on (job) synod_group_epoch
        labels: {severity: warning}
        annotations:
          summary: "Group {{ $labels.group }} had more than three elections in 15 minutes."
          description: Check the network and the disks, or raise the election timeouts.
      - alert: SynodDiskLow
        expr: synod_disk_free_bytes < 1024 ^ 3
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has less than 1 GiB of free disk space."
          description: Add space. At its reserve, the node refuses writes.
      - alert: SynodMemoryQuotaLow
        expr: synod_memory_state_bytes > 0.8 * synod_memory_quota_bytes
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses more than 80 % of its memory quota."
          description: Delete data, or add memory. At its quota, the node refuses new data.
      - alert: SynodDiskSlow
        expr: rate(synod_log_sync_seconds_sum[5m]) / rate(synod_log_sync_seconds_count[5m]) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Disk syncs on {{ $labels.instance }} take more than 100 ms on average."
          description: Use a faster disk, or move other work off it.
      - alert: SynodConnectionsRefused
        expr: rate(synod_client_connections_refused_total[5m]) + rate(synod_http_refused_total[5m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} turns clients away."
          description: Raise max_connections or max_http_connections.
      - alert: SynodServiceError
        expr: max by (job, service) (synod_problems{severity="error"}) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "The service {{ $labels.service }} reports an error, such as lost files."
          description: Run synod doctor.
      - alert: SynodServiceWarning
        expr: max by (job, service) (synod_problems{severity="warning"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The service {{ $labels.service }} reports a warning, such as missing copies."
          description: Run synod doctor.
      - alert: SynodCertificateExpiring
        expr: synod_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: "A certificate of {{ $labels.instance }} expires within 14 days."
          description: Run synod doctor, which names it.
      - alert: SynodClientCertificateExpiring
        expr: (synod_client_certificate_expiry_timestamp_seconds > 0) - time() < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: "The certificate of a client of {{ $labels.instance }} expires within 14 days."
          description: Run synod access callers.
      - alert: SynodTlsFileRejected
        expr: synod_tls_files_rejected == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot use a TLS file, and would not start with it."
          description: Run synod doctor, which names it.
