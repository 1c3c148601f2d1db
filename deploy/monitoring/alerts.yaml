# Alert rules for Prometheus. Severity critical means that a person must act now; warning can wait for the next working day.
# The label region comes from the configuration of Prometheus, see docs/guides/operations.md.
# The annotation runbook names a section of the manual. The packages install it below /usr/share/doc/bizra.
groups:
  - name: bizra
    rules:
      - alert: BizraNoLeader
        # A region whose nodes are all down has no series, so compare with the regions of the last day.
        expr: |
          group by (region) (last_over_time(bizra_raft_leading[1d]))
            unless sum by (region) (bizra_raft_leading) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Region {{ $labels.region }} has no leader and takes no proofs."
          runbook: docs/guides/runbooks.md#a-region-has-no-leader

      - alert: BizraUnavailable
        # More than ten, so that a single failure in a quiet hour wakes nobody.
        expr: |
          sum by (region) (rate(bizra_http_proofs_total{code!="UNDECIDED"}[10m]))
            / sum by (region) (rate(bizra_http_proofs_total[10m])) < 0.99
          and sum by (region) (increase(bizra_http_proofs_total{code="UNDECIDED"}[10m])) > 10
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Region {{ $labels.region }} decided only {{ $value | humanizePercentage }} of the proofs that it received."
          runbook: docs/guides/runbooks.md#proofs-get-no-answer

      - alert: BizraDiskFull
        # A leader with a full disk hands over, unless the disks of all voters are full.
        expr: bizra_disk_low == 1 and bizra_raft_leading == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Region {{ $labels.region }} takes no proofs, because the disks of its voters are full."
          runbook: docs/guides/runbooks.md#a-disk-fills-up

      - alert: BizraEvidence
        expr: max by (region, of) (bizra_attest_evidence) == 1
        labels: {severity: critical}
        annotations:
          summary: "Region {{ $labels.of }} signed two statements that contradict each other."
          runbook: docs/guides/recovery.md#a-region-is-in-evidence

      - alert: BizraRunsTwice
        expr: max by (region, kind, name, first, second) (bizra_node_twin) == 1
        labels: {severity: critical}
        annotations:
          summary: "A {{ $labels.kind }} runs twice in region {{ $labels.region }}: at {{ $labels.first }} and at {{ $labels.second }}."
          runbook: docs/guides/recovery.md#a-node-or-a-region-runs-twice

      - alert: BizraNodeDown
        expr: up{job="bizra"} == 0 or bizra_node_ready == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.instance }} of region {{ $labels.region }} is down or cannot serve."
          runbook: docs/guides/runbooks.md#a-node-is-down

      - alert: BizraNodeBehind
        # Some other node had more entries a minute ago, or this voter does not hear its leader.
        expr: |
          bizra_ledger_entries < on (region) group_left () max by (region) (bizra_ledger_entries offset 1m)
          or bizra_raft_last_contact_seconds > 30
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.instance }} of region {{ $labels.region }} lacks entries that its region has, or does not hear the leader."
          runbook: docs/guides/runbooks.md#a-node-is-behind

      - alert: BizraCertificatesLate
        expr: |
          max by (region) (bizra_attest_attested_entries) < max by (region) (bizra_ledger_entries offset 10m)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Entries of region {{ $labels.region }} have waited for a certificate for more than 10 minutes."
          runbook: docs/guides/federation.md#certificates-do-not-arrive

      - alert: BizraAnchorsLate
        expr: |
          max by (region) (bizra_tree_root_entries and bizra_tree_has_parent == 1) < max by (region) (bizra_attest_attested_entries offset 10m)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Attested entries of region {{ $labels.region }} have not reached the root of the tree for more than 10 minutes."
          runbook: docs/guides/tree.md#entries-do-not-reach-the-root

      - alert: BizraRefused
        expr: max by (region, of) (bizra_attest_refused_by == 1 or bizra_attest_refusing == 1 or bizra_mirror_blamed == 1)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Regions {{ $labels.region }} and {{ $labels.of }} disagree about an entry, so one does not sign for the other."
          runbook: docs/guides/federation.md#certificates-do-not-arrive

      - alert: BizraRegionPending
        # Only the leader counts them. Looking back bridges a change of leader.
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
          summary: "Node {{ $labels.instance }} has {{ $value | humanize1024 }}B of disk left, which is little or lasts less than 3 days."
          runbook: docs/guides/runbooks.md#a-disk-fills-up

      - alert: BizraPruningLate
        expr: bizra_retention_late_days >= 2
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "Pruning on node {{ $labels.instance }} is {{ $value }} days late, because it waits for the {{ $labels.waits_for }}."
          runbook: docs/guides/runbooks.md#pruning-is-late

      - alert: BizraCopyPaused
        expr: bizra_mirror_paused == 1 unless on (of) max by (of) (bizra_attest_evidence) == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.instance }} lacks the disk space to mirror the ledger of region {{ $labels.of }}, and does not sign for its new entries."
          runbook: docs/guides/runbooks.md#a-disk-fills-up

      - alert: BizraFewInodes
        expr: bizra_disk_free_files >= 0 and bizra_disk_free_files < 10000
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The file system of node {{ $labels.instance }} has room for only {{ $value }} more files."
          runbook: docs/guides/runbooks.md#a-disk-fills-up

      - alert: BizraSnapshotFailed
        expr: increase(bizra_raft_snapshots_total{result="failed"}[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.instance }} could not take a snapshot, so its Raft log grows."
          runbook: docs/guides/recovery.md#check-a-disk

      - alert: BizraReloadFailed
        expr: bizra_node_reload_failed == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.instance }} could not reload its configuration."
          runbook: docs/guides/runbooks.md#a-reload-fails

      - alert: BizraExpiresSoon
        expr: (bizra_node_expiry_timestamp_seconds > 0) - time() < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.what }} of node {{ $labels.instance }} expires in {{ $value | humanizeDuration }}."
          runbook: docs/guides/runbooks.md#a-certificate-or-an-invitation-expires

      - alert: BizraClockWrong
        expr: bizra_raft_clock_offset_seconds != 0
        labels: {severity: warning}
        annotations:
          summary: "The clock of node {{ $labels.instance }} differs by {{ $value | humanizeDuration }} from the clocks of the other voters."
          runbook: docs/guides/runbooks.md#a-clock-is-wrong

      - alert: BizraOverloaded
        expr: sum by (region) (rate(bizra_raft_proofs_overloaded_total[5m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Agents send more proofs than region {{ $labels.region }} can commit; it turns away {{ $value | humanize }} a second."
          runbook: docs/guides/runbooks.md#a-region-is-overloaded

      - alert: BizraNTUSlow
        # The layer also decodes and encodes the session's NTU, so it takes microseconds. The limit is a bucket's bound.
        expr: histogram_quantile(0.99, sum by (region, instance, le) (rate(bizra_fsm_layer_seconds_bucket{layer="ntu"}[30m]))) > 51.2e-6
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "The processor of node {{ $labels.instance }} is slow: 1 % of NTU observations take more than {{ $value | humanizeDuration }}."
          runbook: docs/guides/runbooks.md#a-region-is-overloaded

      - alert: BizraFATEDenials
        # At least 100 tool calls, so that a few denials do not count.
        expr: |
          1 - sum by (region) (rate(bizra_fsm_proofs_total{code="REJECT_FATE_VIOLATION"}[30m]))
            / sum by (region) (rate(bizra_fsm_layer_seconds_count{layer="fate"}[30m])) < 0.99
          and max by (region) (increase(bizra_fsm_layer_seconds_count{layer="fate"}[30m])) > 100
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Only {{ $value | humanizePercentage }} of the tool calls in region {{ $labels.region }} passed the FATE gate."
          runbook: docs/guides/runbooks.md#many-steps-are-denied

      - alert: BizraMarketUnequal
        expr: max by (region) (bizra_market_gini) > 0.40
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "A few owners hold most of a resource in region {{ $labels.region }}: its Gini coefficient is {{ $value | humanize }}."
          runbook: docs/reference/market.md#the-gini-coefficient-is-too-high

      - alert: BizraRecordsMissing
        # The gauge counts a gap only after ten minutes, and for one day.
        expr: max by (region) (bizra_fsm_record_gaps) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Region {{ $labels.region }} lacks records that machines have made: `bizra status` lists them."
          runbook: docs/guides/runbooks.md#records-are-missing

      - alert: BizraBackupOld
        # A node forgets the time when it restarts, so look back.
        expr: time() - max by (region) (max_over_time(bizra_backup_timestamp_seconds[1d])) > 3600
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "Region {{ $labels.region }} has had no complete backup for hours."
          runbook: docs/guides/backup.md#the-backup-is-old

      - alert: BizraLakeBehind
        # The exporter is too slow, or fails, or is down. One that cannot reach the region does not know that the ledger has grown.
        expr: |
          max by (region) (bizra_lake_attested_entries offset 15m) > max by (region) (bizra_lake_entries)
            or time() - max by (region) (max_over_time(bizra_lake_last_success_timestamp_seconds[1d])) > 900
            or max by (region) (up{job="bizra-lake"}) == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The lake of region {{ $labels.region }} is behind its ledger, or its exporter does not work."
          runbook: docs/guides/runbooks.md#the-lake-is-behind

      - alert: BizraUpgradeUnfinished
        expr: max by (region) (bizra_fsm_state_version_waits) > 0
        for: 1d
        labels: {severity: warning}
        annotations:
          summary: "Region {{ $labels.region }} has waited for a day for {{ $value }} nodes or regions to be upgraded."
          runbook: docs/guides/upgrade.md#upgrade-a-region
