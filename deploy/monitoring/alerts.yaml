# Prometheus alerting rules. Critical alerts require immediate action; warnings can wait until the next business day.
# The region label comes from the Prometheus configuration; see docs/cluster/monitor.md.
# The runbook annotation points to a section of the manual, which the packages install in /usr/share/doc/bizra.
groups:
  - name: bizra
    rules:
      # What `bizra status` reports. A finding fires once per region, however many nodes have it.

      - alert: BizraFault
        # An election or the restart of a voter is a fault too, but ends sooner.
        expr: group by (region, code) (bizra_finding{severity="fault"})
        for: 2m
        labels: {severity: critical}
        annotations: &finding
          summary: "Region {{ $labels.region }} reports {{ $labels.code }}."
          description: >-
            For details and advice, run `bizra status` on one of these nodes:
            {{- range printf "bizra_node_info and on (region, instance) bizra_finding{region=%q, code=%q}" $labels.region $labels.code | query | sortByLabel "node" }}
            {{ .Labels.node }}{{ end }}
          runbook: docs/cluster/runbooks.md#find-the-runbook-for-a-finding

      - alert: BizraWarning
        # A node that cannot tell whether it is healthy needs attention too.
        expr: group by (region, code) (bizra_finding{severity=~"warning|unknown"})
        for: 10m
        labels: {severity: warning}
        annotations: *finding

      - alert: BizraNotice
        expr: group by (region, code) (bizra_finding{severity="notice"})
        for: 1h
        labels: {severity: warning}
        annotations: *finding

      # What a node that is down cannot report.

      - alert: BizraRegionDown
        # Service discovery drops the targets of deleted pods, so compare against the regions seen in the last day.
        expr: group by (region) (last_over_time(up{job="bizra"}[1d])) unless on (region) up{job="bizra"} == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus cannot scrape any node in region {{ $labels.region }}."
          runbook: docs/cluster/runbooks.md#a-node-is-down

      - alert: BizraNodeDown
        expr: up{job="bizra"} == 0 and on (region) up{job="bizra"} == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Prometheus cannot scrape node {{ $labels.instance }} in region {{ $labels.region }}."
          runbook: docs/cluster/runbooks.md#a-node-is-down

      - alert: BizraNodeRestarts
        # Each restart resets the `for` clauses of the rules above, so a crash loop would trigger none of them.
        expr: changes(process_start_time_seconds{job="bizra"}[15m]) > 2
        labels: {severity: critical}
        annotations:
          summary: "Node {{ $labels.instance }} in region {{ $labels.region }} has restarted {{ $value }} times in 15 minutes."
          runbook: docs/cluster/runbooks.md#a-node-restarts-repeatedly

      - alert: BizraElections
        # A rolling restart of five voters causes at most five elections. The term is 0 until Raft has started.
        expr: max by (region) (changes((bizra_raft_term > 0)[15m:15s])) > 5
        labels: {severity: critical}
        annotations:
          summary: "Region {{ $labels.region }} has had at least {{ $value }} elections in 15 minutes."
          runbook: docs/cluster/runbooks.md#the-leader-changes-frequently

      # Availability, NTU latency, the FATE pass rate and the Gini coefficient.

      - alert: BizraUnavailable
        # Require more than ten, so that a single failure in a quiet hour does not page anyone.
        # Do not page a second time for an outage that a fault explains, not even just after it has ended.
        expr: |
          sum by (region) (rate(bizra_http_proofs_total{code!="UNDECIDED"}[10m]))
            / sum by (region) (rate(bizra_http_proofs_total[10m])) < 0.99
          and sum by (region) (increase(bizra_http_proofs_total{code="UNDECIDED"}[10m])) > 10
          unless on (region) last_over_time(
            ALERTS{alertname="BizraFault", alertstate="firing", code=~"no-leader|leader-unreachable|disk-full|entries-lost"}[10m])
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Region {{ $labels.region }} returned a decision for only {{ $value | humanizePercentage }} of the proofs it received."
          runbook: docs/cluster/runbooks.md#requests-fail-with-503-or-429

      - alert: BizraNTUSlow
        # The layer also decodes and encodes the session's NTU, so it takes microseconds. The threshold is a bucket boundary.
        expr: histogram_quantile(0.99, sum by (region, instance, le) (rate(bizra_fsm_layer_seconds_bucket{layer="ntu"}[30m]))) > 51.2e-6
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "The CPU on node {{ $labels.instance }} is slow: 1% of NTU observations take longer than {{ $value | humanizeDuration }}."
          runbook: docs/cluster/runbooks.md#a-region-is-overloaded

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
          runbook: docs/cluster/runbooks.md#many-calls-are-denied

      # This never pages: the coefficient is also high while some holders simply want little.
      - alert: BizraMarketUnequal
        expr: max by (region) (bizra_market_gini) > 0.40
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "A resource in region {{ $labels.region }} is held unequally: its Gini coefficient is {{ $value | humanize }}."
          runbook: docs/reference/market.md#the-gini-coefficient-is-too-high

      # What is not in a status, because it shows only over time or belongs to another program.

      - alert: BizraOverloaded
        expr: sum by (region) (rate(bizra_raft_proofs_overloaded_total[5m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Agents are submitting more proofs than region {{ $labels.region }} can commit; it is rejecting {{ $value | humanize }} per second."
          runbook: docs/cluster/runbooks.md#a-region-is-overloaded

      - alert: BizraPortRefusals
        # A flood with pauses never keeps the finding port-pressure for ten minutes. One start of 200 agents behind one
        # address causes far fewer refusals than this.
        expr: |
          increase(bizra_node_port_refusals_total[1h]) > 10000
          unless on (region) last_over_time(ALERTS{alertname="BizraWarning", alertstate="firing", code="port-pressure"}[1h])
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The peer port of node {{ $labels.instance }} has refused {{ $value | humanize }} connections or streams in the last hour."
          runbook: docs/cluster/runbooks.md#the-peer-port-is-under-pressure

      - alert: BizraSnapshotFailed
        expr: increase(bizra_raft_snapshots_total{result="failed"}[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.instance }} failed to take a snapshot, so its Raft log is growing."
          runbook: docs/cluster/backup.md#check-a-disk

      - alert: BizraAnchorsLate
        expr: |
          max by (region) (bizra_tree_root_entries and bizra_tree_has_parent == 1) < max by (region) (bizra_attest_attested_entries offset 10m)
            unless on (region) bizra_finding{code="cannot-anchor"}
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Attested entries from region {{ $labels.region }} have not reached the root of the tree in more than 10 minutes."
          runbook: docs/cluster/tree.md#entries-do-not-reach-the-root

      - alert: BizraBackupOld
        # A node loses this timestamp when it restarts, so use a lookback window.
        expr: time() - max by (region) (max_over_time(bizra_backup_timestamp_seconds[1d])) > 3600
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "Region {{ $labels.region }} has not completed a backup in several hours."
          runbook: docs/cluster/backup.md#the-backup-is-old

      - alert: BizraAuditFailed
        # The audit of a backup may report to any voter.
        expr: |
          bizra_audit_timestamp_seconds{source="node", result="failed"}
            > ignoring (result) bizra_audit_timestamp_seconds{result="passed"}
          or max by (region, source) (bizra_audit_timestamp_seconds{source="backup", result="failed"})
            > max by (region, source) (bizra_audit_timestamp_seconds{result="passed"})
        labels: {severity: warning}
        annotations:
          summary: "The weekly audit of {{ or $labels.instance $labels.source }} in region {{ $labels.region }} has failed."
          runbook: docs/cluster/runbooks.md#the-weekly-check-fails-or-is-overdue

      - alert: BizraAuditOverdue
        # This is pending between two audits. Unlike a long lookback, that gives a new voter a week, and works with any
        # retention of Prometheus. Only voters have a term, and only their name outlives a pod.
        expr: |
          time() - max by (region, source, node) (max_over_time((
            bizra_audit_timestamp_seconds{source="node", result="passed"}
              * on (region, instance) group_left (node) bizra_node_info
              and on (region, instance) bizra_raft_term > 0
            or bizra_audit_timestamp_seconds{source="backup", result="passed"}
          )[1d:5m])) > 3600
        for: 8d
        labels: {severity: warning}
        annotations:
          summary: "No audit of {{ or $labels.node $labels.source }} in region {{ $labels.region }} has passed in eight days."
          runbook: docs/cluster/runbooks.md#the-weekly-check-fails-or-is-overdue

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
          runbook: docs/cluster/runbooks.md#the-lake-is-behind
