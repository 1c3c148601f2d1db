# Prometheus alerting rules. Critical alerts require immediate action; warnings can wait until the next business day.
# The region label comes from the Prometheus configuration; see docs/guides/operations.md.
# The runbook annotation points to a section of the manual, which the packages install in /usr/share/doc/bizra.
groups:
  - name: bizra
    rules:
      - alert: BizraNoLeader
        # A region whose nodes are all down has no series, so compare against the regions seen in the last day.
        expr: |
          group by (region) (last_over_time(bizra_raft_leading[1d]))
            unless sum by (region) (bizra_raft_leading) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Region {{ $labels.region }} has no leader and is not accepting proofs."
          runbook: docs/guides/runbooks.md#a-region-has-no-leader

      - alert: BizraUnavailable
        # Require more than ten, so that a single failure in a quiet hour does not page anyone.
        expr: |
          sum by (region) (rate(bizra_http_proofs_total{code!="UNDECIDED"}[10m]))
            / sum by (region) (rate(bizra_http_proofs_total[10m])) < 0.99
          and sum by (region) (increase(bizra_http_proofs_total{code="UNDECIDED"}[10m])) > 10
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Region {{ $labels.region }} returned a decision for only {{ $value | humanizePercentage }} of the proofs it received."
          runbook: docs/guides/runbooks.md#requests-fail-with-503-or-429

      - alert: BizraDiskFull
        # A leader with a full disk transfers leadership, unless every voter's disk is full.
        expr: bizra_disk_low == 1 and bizra_raft_leading == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Region {{ $labels.region }} is not accepting proofs because its voters' disks are full."
          runbook: docs/guides/runbooks.md#a-disk-is-full

      - alert: BizraEvidence
        expr: max by (region, of) (bizra_attest_evidence) == 1
        labels: {severity: critical}
        annotations:
          summary: "Region {{ $labels.of }} signed two conflicting statements."
          runbook: docs/guides/backup.md#a-region-signed-conflicting-statements

      - alert: BizraRunsTwice
        expr: max by (region, kind, name, first, second) (bizra_node_twin) == 1
        labels: {severity: critical}
        annotations:
          summary: "A duplicate {{ $labels.kind }} is running in region {{ $labels.region }}, at {{ $labels.first }} and {{ $labels.second }}."
          runbook: docs/guides/backup.md#a-node-or-a-region-runs-twice

      - alert: BizraNodeDown
        expr: up{job="bizra"} == 0 or bizra_node_ready == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.instance }} in region {{ $labels.region }} is down or not ready."
          runbook: docs/guides/runbooks.md#a-node-is-down

      - alert: BizraNodeBehind
        # Another node had more entries a minute ago, or this voter has lost contact with its leader.
        expr: |
          bizra_ledger_entries < on (region) group_left () max by (region) (bizra_ledger_entries offset 1m)
          or bizra_raft_last_contact_seconds > 30
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.instance }} in region {{ $labels.region }} is lagging behind or has lost contact with the leader."
          runbook: docs/guides/runbooks.md#a-node-is-behind

      - alert: BizraCertificatesLate
        expr: |
          max by (region) (bizra_attest_attested_entries) < max by (region) (bizra_ledger_entries offset 10m)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Entries in region {{ $labels.region }} have been waiting for a certificate for more than 10 minutes."
          runbook: docs/guides/federation.md#certificates-do-not-arrive

      - alert: BizraAnchorsLate
        expr: |
          max by (region) (bizra_tree_root_entries and bizra_tree_has_parent == 1) < max by (region) (bizra_attest_attested_entries offset 10m)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Attested entries from region {{ $labels.region }} have not reached the root of the tree in more than 10 minutes."
          runbook: docs/guides/tree.md#entries-do-not-reach-the-root

      - alert: BizraRefused
        expr: max by (region, of) (bizra_attest_refused_by == 1 or bizra_attest_refusing == 1 or bizra_mirror_blamed == 1)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Regions {{ $labels.region }} and {{ $labels.of }} disagree about an entry, so one is refusing to sign for the other."
          runbook: docs/guides/federation.md#certificates-do-not-arrive

      - alert: BizraRegionPending
        # Only the leader reports this metric. The lookback window covers a leader change.
        expr: max by (region) (max_over_time(bizra_federation_regions_pending[1m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Since the federation document changed, region {{ $labels.region }} has not voted for {{ $value }} of the other regions."
          runbook: docs/guides/runbooks.md#a-region-is-pending

      - alert: BizraDiskFillsUp
        expr: |
          bizra_disk_free_bytes >= 0
            and (bizra_disk_free_bytes < 2 * 2^30 or predict_linear(bizra_disk_free_bytes[6h], 3 * 86400) < 0)
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.instance }} has {{ $value | humanize1024 }}B of free disk space, which is low or will run out within 3 days."
          runbook: docs/guides/runbooks.md#a-disk-is-full

      - alert: BizraPruningLate
        expr: bizra_retention_late_days >= 2
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "Pruning on node {{ $labels.instance }} is {{ $value }} days overdue because it is waiting for the {{ $labels.waits_for }}."
          runbook: docs/guides/runbooks.md#pruning-is-late

      - alert: BizraCopyPaused
        expr: bizra_mirror_paused == 1 unless on (of) max by (of) (bizra_attest_evidence) == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.instance }} does not have enough disk space to mirror the ledger of region {{ $labels.of }} and is not signing its new entries."
          runbook: docs/guides/runbooks.md#a-disk-is-full

      - alert: BizraFewInodes
        expr: bizra_disk_free_files >= 0 and bizra_disk_free_files < 10000
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The file system on node {{ $labels.instance }} has only {{ $value }} free inodes."
          runbook: docs/guides/runbooks.md#a-disk-is-full

      - alert: BizraSnapshotFailed
        expr: increase(bizra_raft_snapshots_total{result="failed"}[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.instance }} failed to take a snapshot, so its Raft log is growing."
          runbook: docs/guides/backup.md#check-a-disk

      - alert: BizraReloadFailed
        expr: bizra_node_reload_failed == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.instance }} failed to reload its configuration."
          runbook: docs/guides/runbooks.md#a-configuration-reload-fails

      - alert: BizraExpiresSoon
        expr: (bizra_node_expiry_timestamp_seconds > 0) - time() < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.what }} on node {{ $labels.instance }} expires in {{ $value | humanizeDuration }}."
          runbook: docs/guides/runbooks.md#a-tls-certificate-or-invitation-is-expiring

      - alert: BizraClockWrong
        expr: bizra_raft_clock_offset_seconds != 0
        labels: {severity: warning}
        annotations:
          summary: "The clock on node {{ $labels.instance }} differs from the other voters' clocks by {{ $value | humanizeDuration }}."
          runbook: docs/guides/runbooks.md#a-clock-is-wrong

      - alert: BizraOverloaded
        expr: sum by (region) (rate(bizra_raft_proofs_overloaded_total[5m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Agents are submitting more proofs than region {{ $labels.region }} can commit; it is rejecting {{ $value | humanize }} per second."
          runbook: docs/guides/runbooks.md#a-region-is-overloaded

      - alert: BizraNTUSlow
        # The layer also decodes and encodes the session's NTU, so it takes microseconds. The threshold is a bucket boundary.
        expr: histogram_quantile(0.99, sum by (region, instance, le) (rate(bizra_fsm_layer_seconds_bucket{layer="ntu"}[30m]))) > 51.2e-6
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "The CPU on node {{ $labels.instance }} is slow: 1% of NTU observations take longer than {{ $value | humanizeDuration }}."
          runbook: docs/guides/runbooks.md#a-region-is-overloaded

      - alert: BizraFATEDenials
        # Require at least 100 tool calls, so that a few denials do not trigger the alert.
        expr: |
          1 - sum by (region) (rate(bizra_fsm_proofs_total{code="REJECT_FATE_VIOLATION"}[30m]))
            / sum by (region) (rate(bizra_fsm_layer_seconds_count{layer="fate"}[30m])) < 0.99
          and max by (region) (increase(bizra_fsm_layer_seconds_count{layer="fate"}[30m])) > 100
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Only {{ $value | humanizePercentage }} of the tool calls in region {{ $labels.region }} passed the FATE gate."
          runbook: docs/guides/runbooks.md#many-calls-are-denied

      - alert: BizraMarketUnequal
        expr: max by (region) (bizra_market_gini) > 0.40
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "A few owners hold most of a resource in region {{ $labels.region }}: its Gini coefficient is {{ $value | humanize }}."
          runbook: docs/reference/market.md#the-gini-coefficient-is-too-high

      - alert: BizraRecordsMissing
        # The gauge includes a gap only after ten minutes, and keeps it for one day.
        expr: max by (region) (bizra_fsm_record_gaps) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Region {{ $labels.region }} is missing audit log records from some machines. Run `bizra status` to list them."
          runbook: docs/guides/runbooks.md#records-are-missing

      - alert: BizraBackupOld
        # A node loses this timestamp when it restarts, so use a lookback window.
        expr: time() - max by (region) (max_over_time(bizra_backup_timestamp_seconds[1d])) > 3600
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "Region {{ $labels.region }} has not completed a backup in several hours."
          runbook: docs/guides/backup.md#the-backup-is-old

      - alert: BizraLakeBehind
        # The exporter is too slow, failing or down. An exporter that cannot reach the region does not see that the ledger has grown.
        expr: |
          max by (region) (bizra_lake_attested_entries offset 15m) > max by (region) (bizra_lake_entries)
            or time() - max by (region) (max_over_time(bizra_lake_last_success_timestamp_seconds[1d])) > 900
            or max by (region) (up{job="bizra-lake"}) == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The lake for region {{ $labels.region }} is behind the ledger, or its exporter is failing."
          runbook: docs/guides/runbooks.md#the-lake-is-behind

      - alert: BizraUpgradeUnfinished
        expr: max by (region) (bizra_fsm_state_version_waits) > 0
        for: 1d
        labels: {severity: warning}
        annotations:
          summary: "Region {{ $labels.region }} has been waiting a day for {{ $value }} nodes or regions to be upgraded."
          runbook: docs/guides/upgrade.md#upgrade-a-region
