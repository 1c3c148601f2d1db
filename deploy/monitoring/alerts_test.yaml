# Unit tests of alerts.yaml: promtool test rules alerts_test.yaml
# In each test, something is wrong in region eu and all is well in region us. The test lists all alerts that fire.
rule_files: [alerts.yaml]
evaluation_interval: 1m

tests:
  - name: a fault pages once, and names the nodes that report it
    interval: 1m
    input_series:
      - {series: 'bizra_finding{region="eu", instance="eu-1:8420", code="voter-silent", severity="fault"}', values: '1x10'}
      - {series: 'bizra_finding{region="eu", instance="eu-2:8420", code="voter-silent", severity="fault"}', values: '1x10'}
      - {series: 'bizra_finding{region="us", instance="us-1:8420", code="none", severity="ok"}', values: '1x10'}
      - {series: 'bizra_node_info{region="eu", instance="eu-1:8420", node="eu-1"}', values: '1x10'}
      - {series: 'bizra_node_info{region="eu", instance="eu-2:8420", node="eu-2"}', values: '1x10'}
      - {series: 'bizra_node_info{region="eu", instance="eu-3:8420", node="eu-3"}', values: '1x10'}
      - {series: 'bizra_node_info{region="us", instance="us-1:8420", node="us-1"}', values: '1x10'}
    promql_expr_test:
      - expr: group by (alertname, region, instance, code) (ALERTS{alertstate="firing"})
        eval_time: 1m
        exp_samples: []
      - expr: group by (alertname, region, instance, code) (ALERTS{alertstate="firing"})
        eval_time: 2m
        exp_samples:
          - {labels: '{alertname="BizraFault", region="eu", code="voter-silent"}', value: 1}
    alert_rule_test:
      - alertname: BizraFault
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: critical, region: eu, code: voter-silent}
            exp_annotations:
              summary: Region eu reports voter-silent.
              description: "For details and advice, run `bizra status` on one of these nodes: eu-1 eu-2"
              runbook: docs/cluster/runbooks.md#find-the-runbook-for-a-finding

  - name: a leader restarts for 90 seconds, and then catches up for five minutes
    interval: 15s
    input_series:
      - {series: 'up{job="bizra", region="eu", instance="eu-1:8420"}', values: '0x5 1x60'}
      - {series: 'up{job="bizra", region="eu", instance="eu-2:8420"}', values: '1x66'}
      - {series: 'bizra_finding{region="eu", instance="eu-2:8420", code="no-leader", severity="fault"}', values: '1 stale'}
      - {series: 'bizra_finding{region="eu", instance="eu-2:8420", code="voter-silent", severity="fault"}', values: '_ 1x5 stale'}
      - {series: 'bizra_finding{region="eu", instance="eu-1:8420", code="catching-up", severity="unknown"}', values: '_x6 1x20 stale'}
    promql_expr_test:
      - expr: last_over_time(ALERTS{alertstate="firing"}[1h])
        eval_time: 15m
        exp_samples: []

  - name: a node crashes every two minutes, while another restarts twice
    interval: 1m
    input_series:
      - {series: 'process_start_time_seconds{job="bizra", region="eu", instance="eu-1:8420"}', values: '1 1 120 120 240 240 360'}
      - {series: 'process_start_time_seconds{job="bizra", region="us", instance="us-1:8420"}', values: '1 1 120 120 240 240 240'}
    promql_expr_test:
      - expr: group by (alertname, region, instance) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="BizraNodeRestarts", region="eu", instance="eu-1:8420"}', value: 1}

  - name: the leader changes every minute without a restart, while another region has a rolling restart
    interval: 1m
    input_series:
      - {series: 'bizra_raft_term{region="eu", instance="eu-1:8420"}', values: '2+1x6'}
      - {series: 'bizra_raft_term{region="eu", instance="eu-2:8420"}', values: '2+1x6'}
      - {series: 'bizra_raft_term{region="us", instance="us-1:8420"}', values: '2 0 4 5 6 7 7'}
      - {series: 'bizra_raft_term{region="us", instance="us-2:8420"}', values: '2+1x5 7'}
    promql_expr_test:
      - expr: group by (alertname, region, instance) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="BizraElections", region="eu"}', value: 1}

  - name: the other severities wait longer
    interval: 1m
    input_series:
      - {series: 'bizra_finding{region="eu", instance="eu-1:8420", code="region-silent", severity="warning"}', values: '1x70'}
      - {series: 'bizra_finding{region="eu", instance="eu-2:8420", code="region-silent", severity="warning"}', values: '1x70'}
      - {series: 'bizra_finding{region="eu", instance="eu-2:8420", code="unconfirmed", severity="unknown"}', values: '1x70'}
      - {series: 'bizra_finding{region="eu", instance="eu-3:8420", code="expires", severity="notice"}', values: '1x70'}
      - {series: 'bizra_finding{region="us", instance="us-1:8420", code="none", severity="ok"}', values: '1x70'}
    promql_expr_test:
      - expr: group by (alertname, region, instance, code) (ALERTS{alertstate="firing"})
        eval_time: 9m
        exp_samples: []
      - expr: group by (alertname, region, instance, code) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="BizraWarning", region="eu", code="region-silent"}', value: 1}
          - {labels: '{alertname="BizraWarning", region="eu", code="unconfirmed"}', value: 1}
      - expr: group by (alertname, region, instance, code) (ALERTS{alertstate="firing"})
        eval_time: 1h
        exp_samples:
          - {labels: '{alertname="BizraWarning", region="eu", code="region-silent"}', value: 1}
          - {labels: '{alertname="BizraWarning", region="eu", code="unconfirmed"}', value: 1}
          - {labels: '{alertname="BizraNotice", region="eu", code="expires"}', value: 1}

  - name: a steady flood, a flood with pauses, and one crowd of agents
    interval: 1m
    input_series:
      - {series: 'bizra_node_port_refusals_total{region="eu", instance="eu-1:8420"}', values: '0+20000x30'}
      - {series: 'bizra_finding{region="eu", instance="eu-1:8420", code="port-pressure", severity="warning"}', values: '1x30'}
      - {series: 'bizra_node_port_refusals_total{region="us", instance="us-1:8420"}', values: '0x4 20000x9 40000x9 60000x9'}
      - {series: 'bizra_node_port_refusals_total{region="ap", instance="ap-1:8420"}', values: '0x4 2000x25'}
    promql_expr_test:
      - expr: group by (alertname, region, instance, code) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="BizraWarning", region="eu", code="port-pressure"}', value: 1}
          - {labels: '{alertname="BizraPortRefusals", region="us", instance="us-1:8420"}', value: 1}

  - name: a node is down, then the whole region, and then its targets are gone
    interval: 1m
    input_series:
      - {series: 'up{job="bizra", region="eu", instance="eu-1:8420"}', values: '0x20 stale'}
      - {series: 'up{job="bizra", region="eu", instance="eu-2:8420"}', values: '1x9 0x10 stale'}
      - {series: 'up{job="bizra", region="us", instance="us-1:8420"}', values: '1x10 0x2 1x200'}
      - {series: 'up{job="bizra", region="us", instance="us-2:8420"}', values: '1x200'}
    promql_expr_test:
      - expr: group by (alertname, region, instance, code) (ALERTS{alertstate="firing"})
        eval_time: 4m
        exp_samples: []
      - expr: group by (alertname, region, instance, code) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="BizraNodeDown", region="eu", instance="eu-1:8420"}', value: 1}
      - expr: group by (alertname, region, instance, code) (ALERTS{alertstate="firing"})
        eval_time: 12m
        exp_samples:
          - {labels: '{alertname="BizraRegionDown", region="eu"}', value: 1}
      - expr: group by (alertname, region, instance, code) (ALERTS{alertstate="firing"})
        eval_time: 3h
        exp_samples:
          - {labels: '{alertname="BizraRegionDown", region="eu"}', value: 1}

  - name: proofs get no decision because there is no leader, which pages only once
    interval: 1m
    input_series:
      - {series: 'bizra_finding{region="eu", instance="eu-1:8420", code="no-leader", severity="fault"}', values: '1x10 stale'}
      - {series: 'bizra_http_proofs_total{region="eu", code="SUCCESS"}', values: '0x10 100+100x30'}
      - {series: 'bizra_http_proofs_total{region="eu", code="UNDECIDED"}', values: '0+100x10 1000x30'}
    promql_expr_test:
      - expr: group by (alertname) (last_over_time(ALERTS{alertstate="firing"}[1h]))
        eval_time: 40m
        exp_samples:
          - {labels: '{alertname="BizraFault"}', value: 1}

  - name: too many proofs get no answer
    interval: 1m
    input_series:
      - {series: 'bizra_http_proofs_total{region="eu", code="SUCCESS"}', values: '0+95x60'}
      - {series: 'bizra_http_proofs_total{region="eu", code="UNDECIDED"}', values: '0+5x60'}
      - {series: 'bizra_http_proofs_total{region="us", code="SUCCESS"}', values: '0+995x60'}
      - {series: 'bizra_http_proofs_total{region="us", code="UNDECIDED"}', values: '0+5x60'}
      - {series: 'bizra_http_proofs_total{region="ap", code="SUCCESS"}', values: '0+1x60'}
      - {series: 'bizra_http_proofs_total{region="ap", code="UNDECIDED"}', values: '0x30 5x30'}
    promql_expr_test:
      - expr: group by (alertname, region, instance, code) (ALERTS{alertstate="firing"})
        eval_time: 4m
        exp_samples: []
      - expr: group by (alertname, region, instance, code) (ALERTS{alertstate="firing"})
        eval_time: 35m
        exp_samples:
          - {labels: '{alertname="BizraUnavailable", region="eu"}', value: 1}

  - name: a snapshot fails, and the next one does not
    interval: 1m
    input_series:
      - {series: 'bizra_raft_snapshots_total{region="eu", instance="eu-1", result="failed"}', values: '0x10 1x200'}
      - {series: 'bizra_raft_snapshots_total{region="us", instance="us-1", result="failed"}', values: '3x210'}
    promql_expr_test:
      - expr: group by (alertname, region, instance, code) (ALERTS{alertstate="firing"})
        eval_time: 9m
        exp_samples: []
      - expr: group by (alertname, region, instance, code) (ALERTS{alertstate="firing"})
        eval_time: 12m
        exp_samples:
          - {labels: '{alertname="BizraSnapshotFailed", region="eu", instance="eu-1"}', value: 1}
      - expr: group by (alertname, region, instance, code) (ALERTS{alertstate="firing"})
        eval_time: 2h
        exp_samples: []

  - name: a region is overloaded for long, and another one for a moment
    interval: 1m
    input_series:
      - {series: 'bizra_raft_proofs_overloaded_total{region="eu", instance="eu-1"}', values: '0+600x60'}
      - {series: 'bizra_raft_proofs_overloaded_total{region="us", instance="us-1"}', values: '0x10 600x50'}
    promql_expr_test:
      - expr: group by (alertname, region, instance, code) (ALERTS{alertstate="firing"})
        eval_time: 9m
        exp_samples: []
      - expr: group by (alertname, region, instance, code) (ALERTS{alertstate="firing"})
        eval_time: 14m
        exp_samples:
          - {labels: '{alertname="BizraOverloaded", region="eu"}', value: 1}
      - expr: group by (alertname, region, instance, code) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="BizraOverloaded", region="eu"}', value: 1}

  - name: a processor is slow
    interval: 1m
    input_series:
      - {series: 'bizra_fsm_layer_seconds_bucket{layer="ntu", region="eu", instance="eu-1", le="5.12e-05"}', values: '0+180x90'}
      - {series: 'bizra_fsm_layer_seconds_bucket{layer="ntu", region="eu", instance="eu-1", le="0.0002048"}', values: '0+200x90'}
      - {series: 'bizra_fsm_layer_seconds_bucket{layer="ntu", region="eu", instance="eu-1", le="+Inf"}', values: '0+200x90'}
      - {series: 'bizra_fsm_layer_seconds_bucket{layer="ntu", region="us", instance="us-1", le="5.12e-05"}', values: '0+199x90'}
      - {series: 'bizra_fsm_layer_seconds_bucket{layer="ntu", region="us", instance="us-1", le="0.0002048"}', values: '0+200x90'}
      - {series: 'bizra_fsm_layer_seconds_bucket{layer="ntu", region="us", instance="us-1", le="+Inf"}', values: '0+200x90'}
    promql_expr_test:
      - expr: group by (alertname, region, instance, code) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples: []
      - expr: group by (alertname, region, instance, code) (ALERTS{alertstate="firing"})
        eval_time: 80m
        exp_samples:
          - {labels: '{alertname="BizraNTUSlow", region="eu", instance="eu-1"}', value: 1}

  - name: many steps fail FATE
    interval: 1m
    input_series:
      - {series: 'bizra_fsm_proofs_total{region="eu", code="REJECT_FATE_VIOLATION"}', values: '0+2x90'}
      - {series: 'bizra_fsm_layer_seconds_count{region="eu", layer="fate"}', values: '0+100x90'}
      - {series: 'bizra_fsm_proofs_total{region="us", code="REJECT_FATE_VIOLATION"}', values: '0+1x90'}
      - {series: 'bizra_fsm_layer_seconds_count{region="us", layer="fate"}', values: '0+200x90'}
      - {series: 'bizra_fsm_proofs_total{region="ap", code="REJECT_FATE_VIOLATION"}', values: '0+1x90'}
      - {series: 'bizra_fsm_layer_seconds_count{region="ap", layer="fate"}', values: '0+2x90'}
    promql_expr_test:
      - expr: group by (alertname, region, instance, code) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples: []
      - expr: group by (alertname, region, instance, code) (ALERTS{alertstate="firing"})
        eval_time: 60m
        exp_samples:
          - {labels: '{alertname="BizraFATEDenials", region="eu"}', value: 1}

  - name: a market is unequal
    interval: 1m
    input_series:
      - {series: 'bizra_market_gini{region="eu"}', values: '0.41x20'}
      - {series: 'bizra_market_gini{region="us"}', values: '0.40x20'}
    promql_expr_test:
      - expr: group by (alertname, region, instance, code) (ALERTS{alertstate="firing"})
        eval_time: 9m
        exp_samples: []
      - expr: group by (alertname, region, severity) (ALERTS{alertstate="firing"})
        eval_time: 11m
        exp_samples:
          - {labels: '{alertname="BizraMarketUnequal", region="eu", severity="warning"}', value: 1}

  - name: anchors do not reach the root
    interval: 1m
    input_series:
      - {series: 'bizra_attest_attested_entries{region="eu"}', values: '0+10x30'}
      - {series: 'bizra_tree_has_parent{region="eu"}', values: '1x30'}
      - {series: 'bizra_tree_root_entries{region="eu"}', values: '0+10x5 50x25'}
      - {series: 'bizra_attest_attested_entries{region="us"}', values: '0+10x30'} # a region of a root
      - {series: 'bizra_tree_has_parent{region="us"}', values: '0x30'}
      - {series: 'bizra_tree_root_entries{region="us"}', values: '0x30'}
    promql_expr_test:
      - expr: group by (alertname, region, instance, code) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples: []
      - expr: group by (alertname, region, instance, code) (ALERTS{alertstate="firing"})
        eval_time: 25m
        exp_samples:
          - {labels: '{alertname="BizraAnchorsLate", region="eu"}', value: 1}

  - name: backups have stopped
    interval: 1m
    input_series:
      - {series: 'bizra_backup_timestamp_seconds{region="eu"}', values: '0+60x10 600x190'}
      - {series: 'bizra_backup_timestamp_seconds{region="us"}', values: '0+60x100 0x100'} # its node has restarted
    promql_expr_test:
      - expr: group by (alertname, region, instance, code) (ALERTS{alertstate="firing"})
        eval_time: 125m
        exp_samples: []
      - expr: group by (alertname, region, instance, code) (ALERTS{alertstate="firing"})
        eval_time: 180m
        exp_samples:
          - {labels: '{alertname="BizraBackupOld", region="eu"}', value: 1}

  - name: audits fail until a later one passes
    interval: 1m
    input_series:
      - {series: 'bizra_audit_timestamp_seconds{region="eu", instance="a", source="node", result="failed"}', values: '0x4 300x20'}
      - {series: 'bizra_audit_timestamp_seconds{region="eu", instance="a", source="node", result="passed"}', values: '0x14 900x10'}
      - {series: 'bizra_audit_timestamp_seconds{region="eu", instance="a", source="backup", result="failed"}', values: '0x4 300x20'}
      - {series: 'bizra_audit_timestamp_seconds{region="eu", instance="a", source="backup", result="passed"}', values: '0x25'}
      - {series: 'bizra_audit_timestamp_seconds{region="eu", instance="b", source="backup", result="passed"}', values: '0x14 900x10'} # another voter
      - {series: 'bizra_audit_timestamp_seconds{region="us", instance="c", source="node", result="failed"}', values: '0x25'}
      - {series: 'bizra_audit_timestamp_seconds{region="us", instance="c", source="node", result="passed"}', values: '0x25'} # not audited yet
    promql_expr_test:
      - expr: group by (alertname, region, instance, node, source) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="BizraAuditFailed", region="eu", instance="a", source="node"}', value: 1}
          - {labels: '{alertname="BizraAuditFailed", region="eu", source="backup"}', value: 1}
      - expr: group by (alertname, region, instance, node, source) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples: []

  - name: audits are overdue
    interval: 5m # a day has 288 samples
    input_series:
      - {series: 'bizra_audit_timestamp_seconds{region="eu", instance="a", source="node", result="passed"}', values: '0x2700'} # never audited
      - {series: 'bizra_node_info{region="eu", instance="a", node="eu-1"}', values: '1x2700'}
      - {series: 'bizra_raft_term{region="eu", instance="a"}', values: '1x2700'}
      - {series: 'bizra_audit_timestamp_seconds{region="eu", instance="b", source="node", result="passed"}', values: '0x288 86400x2412'} # audited once
      - {series: 'bizra_node_info{region="eu", instance="b", node="eu-2"}', values: '1x2700'}
      - {series: 'bizra_raft_term{region="eu", instance="b"}', values: '1x2700'}
      - {series: 'bizra_audit_timestamp_seconds{region="us", instance="c", source="node", result="passed"}', values: '0x2016 604800x12 0x672'} # audited, then restarted
      - {series: 'bizra_node_info{region="us", instance="c", node="us-1"}', values: '1x2700'}
      - {series: 'bizra_raft_term{region="us", instance="c"}', values: '1x2700'}
      - {series: 'bizra_audit_timestamp_seconds{region="us", instance="d", source="node", result="passed"}', values: '0x2700'} # a read replica
      - {series: 'bizra_node_info{region="us", instance="d", node="reports"}', values: '1x2700'}
      - {series: 'bizra_raft_term{region="us", instance="d"}', values: '0x2700'}
      - {series: 'bizra_audit_timestamp_seconds{region="eu", instance="a", source="backup", result="passed"}', values: '0x2700'}
      - {series: 'bizra_audit_timestamp_seconds{region="us", instance="c", source="backup", result="passed"}', values: '0x2016 604800x684'}
      - {series: 'bizra_audit_timestamp_seconds{region="us", instance="d", source="backup", result="passed"}', values: '0x2700'} # has no backup
    promql_expr_test:
      - expr: group by (alertname, region, instance, node, source) (ALERTS{alertstate="firing"})
        eval_time: 7d23h
        exp_samples: []
      - expr: group by (alertname, region, instance, node, source) (ALERTS{alertstate="firing"})
        eval_time: 8d2h
        exp_samples:
          - {labels: '{alertname="BizraAuditOverdue", region="eu", node="eu-1", source="node"}', value: 1}
          - {labels: '{alertname="BizraAuditOverdue", region="eu", source="backup"}', value: 1}
      - expr: group by (alertname, region, instance, node, source) (ALERTS{alertstate="firing"})
        eval_time: 9d2h
        exp_samples:
          - {labels: '{alertname="BizraAuditOverdue", region="eu", node="eu-1", source="node"}', value: 1}
          - {labels: '{alertname="BizraAuditOverdue", region="eu", node="eu-2", source="node"}', value: 1}
          - {labels: '{alertname="BizraAuditOverdue", region="eu", source="backup"}', value: 1}

  - name: lakes are behind
    interval: 1m
    input_series:
      # always a minute behind, which is normal
      - {series: 'bizra_lake_attested_entries{region="busy"}', values: '1000+1000x60'}
      - {series: 'bizra_lake_entries{region="busy"}', values: '0+1000x60'}
      - {series: 'bizra_lake_last_success_timestamp_seconds{region="busy"}', values: '0+60x60'}
      # nothing to export
      - {series: 'bizra_lake_attested_entries{region="idle"}', values: '7x60'}
      - {series: 'bizra_lake_entries{region="idle"}', values: '7x60'}
      - {series: 'bizra_lake_last_success_timestamp_seconds{region="idle"}', values: '0+60x60'}
      # commits, but cannot keep up
      - {series: 'bizra_lake_attested_entries{region="slow"}', values: '0+1000x60'}
      - {series: 'bizra_lake_entries{region="slow"}', values: '0+100x60'}
      - {series: 'bizra_lake_last_success_timestamp_seconds{region="slow"}', values: '0+60x60'}
      # cannot reach the region
      - {series: 'bizra_lake_attested_entries{region="cut-off"}', values: '7x60'}
      - {series: 'bizra_lake_entries{region="cut-off"}', values: '7x60'}
      - {series: 'bizra_lake_last_success_timestamp_seconds{region="cut-off"}', values: '0+60x5 300x55'}
      # has ended
      - {series: 'bizra_lake_last_success_timestamp_seconds{region="gone"}', values: '0+60x5 stale'}
      # never started
      - {series: 'up{job="bizra-lake", region="down"}', values: '0x60'}
    promql_expr_test:
      - expr: group by (alertname, region, instance, code) (ALERTS{alertstate="firing"})
        eval_time: 14m
        exp_samples: []
      - expr: group by (alertname, region, instance, code) (ALERTS{alertstate="firing"})
        eval_time: 45m
        exp_samples:
          - {labels: '{alertname="BizraLakeBehind", region="slow"}', value: 1}
          - {labels: '{alertname="BizraLakeBehind", region="cut-off"}', value: 1}
          - {labels: '{alertname="BizraLakeBehind", region="gone"}', value: 1}
          - {labels: '{alertname="BizraLakeBehind", region="down"}', value: 1}
