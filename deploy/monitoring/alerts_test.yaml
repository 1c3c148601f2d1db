# Unit tests of alerts.yaml: promtool test rules alerts_test.yaml
# In each test, something is wrong in region eu and all is well in region us. The test lists all alerts that fire.
rule_files: [alerts.yaml]
evaluation_interval: 1m

tests:
  - name: the leader is lost, then the whole region
    interval: 1m
    input_series:
      - {series: 'bizra_raft_leading{region="eu", instance="eu-1"}', values: '1x10 stale'}
      - {series: 'bizra_raft_leading{region="eu", instance="eu-2"}', values: '0x20 stale'}
      - {series: 'bizra_raft_leading{region="us", instance="us-1"}', values: '1x10 0x200'}
      - {series: 'bizra_raft_leading{region="us", instance="us-2"}', values: '0x10 1x200'}
    promql_expr_test:
      - expr: group by (alertname, region, instance, of) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples: []
      - expr: group by (alertname, region, instance, of) (ALERTS{alertstate="firing"})
        eval_time: 13m
        exp_samples:
          - {labels: '{alertname="BizraNoLeader", region="eu"}', value: 1}
      - expr: group by (alertname, region, instance, of) (ALERTS{alertstate="firing"})
        eval_time: 3h
        exp_samples:
          - {labels: '{alertname="BizraNoLeader", region="eu"}', value: 1}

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
      - expr: group by (alertname, region, instance, of) (ALERTS{alertstate="firing"})
        eval_time: 4m
        exp_samples: []
      - expr: group by (alertname, region, instance, of) (ALERTS{alertstate="firing"})
        eval_time: 35m
        exp_samples:
          - {labels: '{alertname="BizraUnavailable", region="eu"}', value: 1}

  - name: the disks of all voters are full, or only that of a follower
    interval: 1m
    input_series:
      - {series: 'bizra_disk_low{region="eu", instance="eu-1"}', values: '1x10'}
      - {series: 'bizra_raft_leading{region="eu", instance="eu-1"}', values: '1x10'}
      - {series: 'bizra_disk_low{region="us", instance="us-1"}', values: '1x10'}
      - {series: 'bizra_raft_leading{region="us", instance="us-1"}', values: '0x10'}
      - {series: 'bizra_raft_leading{region="us", instance="us-2"}', values: '1x10'}
    promql_expr_test:
      - expr: group by (alertname, region, instance, of) (ALERTS{alertstate="firing"})
        eval_time: 0m
        exp_samples: []
      - expr: group by (alertname, region, instance, of) (ALERTS{alertstate="firing"})
        eval_time: 2m
        exp_samples:
          - {labels: '{alertname="BizraDiskFull", region="eu", instance="eu-1"}', value: 1}

  - name: a region lied
    interval: 1m
    input_series:
      - {series: 'bizra_attest_evidence{region="eu", instance="eu-1", of="af"}', values: '0x5 1x10'}
      - {series: 'bizra_attest_evidence{region="us", instance="us-1", of="af"}', values: '0x15'}
    promql_expr_test:
      - expr: group by (alertname, region, instance, of) (ALERTS{alertstate="firing"})
        eval_time: 4m
        exp_samples: []
      - expr: group by (alertname, region, instance, of) (ALERTS{alertstate="firing"})
        eval_time: 7m
        exp_samples:
          - {labels: '{alertname="BizraEvidence", region="eu", of="af"}', value: 1}

  - name: a voter was cloned
    interval: 1m
    input_series:
      - {series: 'bizra_node_twin{region="eu", instance="eu-1", kind="node", name="eu-2", first="here", second="there"}', values: '1x10'}
    promql_expr_test:
      - expr: group by (alertname, region, first, second) (ALERTS{alertstate="firing"})
        eval_time: 2m
        exp_samples:
          - {labels: '{alertname="BizraRunsTwice", region="eu", first="here", second="there"}', value: 1}

  - name: a node is down, and another one waits
    interval: 1m
    input_series:
      - {series: 'up{job="bizra", region="eu", instance="eu-1"}', values: '0x20'}
      - {series: 'up{job="bizra", region="eu", instance="eu-2"}', values: '1x20'}
      - {series: 'bizra_node_ready{job="bizra", region="eu", instance="eu-2"}', values: '0x20'}
      - {series: 'up{job="bizra", region="us", instance="us-1"}', values: '1x10 0x2 1x10'}
      - {series: 'bizra_node_ready{job="bizra", region="us", instance="us-1"}', values: '1x20'}
    promql_expr_test:
      - expr: group by (alertname, region, instance, of) (ALERTS{alertstate="firing"})
        eval_time: 4m
        exp_samples: []
      - expr: group by (alertname, region, instance, of) (ALERTS{alertstate="firing"})
        eval_time: 14m
        exp_samples:
          - {labels: '{alertname="BizraNodeDown", region="eu", instance="eu-1"}', value: 1}
          - {labels: '{alertname="BizraNodeDown", region="eu", instance="eu-2"}', value: 1}

  - name: a node stands still, and another one does not hear the leader
    interval: 1m
    input_series:
      - {series: 'bizra_ledger_entries{region="eu", instance="eu-1"}', values: '100x30'}
      - {series: 'bizra_ledger_entries{region="eu", instance="eu-2"}', values: '100+50x30'}
      - {series: 'bizra_ledger_entries{region="eu", instance="eu-3"}', values: '60+50x30'}
      - {series: 'bizra_raft_last_contact_seconds{region="eu", instance="eu-3"}', values: '0+60x30'}
      - {series: 'bizra_ledger_entries{region="us", instance="us-1"}', values: '100+50x30'}
      - {series: 'bizra_ledger_entries{region="us", instance="us-2"}', values: '60+50x30'}
      - {series: 'bizra_raft_last_contact_seconds{region="us", instance="us-2"}', values: '0.1x30'}
    promql_expr_test:
      - expr: group by (alertname, region, instance, of) (ALERTS{alertstate="firing"})
        eval_time: 4m
        exp_samples: []
      - expr: group by (alertname, region, instance, of) (ALERTS{alertstate="firing"})
        eval_time: 9m
        exp_samples:
          - {labels: '{alertname="BizraNodeBehind", region="eu", instance="eu-1"}', value: 1}
          - {labels: '{alertname="BizraNodeBehind", region="eu", instance="eu-3"}', value: 1}

  - name: certificates stop
    interval: 1m
    input_series:
      - {series: 'bizra_ledger_entries{region="eu"}', values: '100+50x60'}
      - {series: 'bizra_attest_attested_entries{region="eu"}', values: '100+50x10 600x50'}
      - {series: 'bizra_ledger_entries{region="us"}', values: '100+50x60'}
      - {series: 'bizra_attest_attested_entries{region="us"}', values: '50+50x60'}
    promql_expr_test:
      - expr: group by (alertname, region, instance, of) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples: []
      - expr: group by (alertname, region, instance, of) (ALERTS{alertstate="firing"})
        eval_time: 28m
        exp_samples:
          - {labels: '{alertname="BizraCertificatesLate", region="eu"}', value: 1}

  - name: regions refuse each other
    interval: 1m
    input_series:
      - {series: 'bizra_attest_refused_by{region="eu", of="us"}', values: '0x30'}
      - {series: 'bizra_attest_refusing{region="eu", of="us"}', values: '1x30'}
      - {series: 'bizra_attest_refused_by{region="us", of="eu"}', values: '1x30'}
      - {series: 'bizra_attest_refusing{region="us", of="eu"}', values: '0x30'}
      - {series: 'bizra_mirror_blamed{region="us", of="ap"}', values: '0x30'}
    promql_expr_test:
      - expr: group by (alertname, region, instance, of) (ALERTS{alertstate="firing"})
        eval_time: 9m
        exp_samples: []
      - expr: group by (alertname, region, instance, of) (ALERTS{alertstate="firing"})
        eval_time: 11m
        exp_samples:
          - {labels: '{alertname="BizraRefused", region="eu", of="us"}', value: 1}
          - {labels: '{alertname="BizraRefused", region="us", of="eu"}', value: 1}

  - name: a region stays pending while the leader changes, and a short handover does not count
    interval: 30s
    input_series:
      - {series: 'bizra_federation_regions_pending{region="eu", instance="eu-1"}', values: '1x9 0x50'}
      - {series: 'bizra_federation_regions_pending{region="eu", instance="eu-2"}', values: '0x10 1x49'}
      - {series: 'bizra_federation_regions_pending{region="us", instance="us-1"}', values: '3x2 0x57'}
    promql_expr_test:
      - expr: group by (alertname, region, instance, of) (ALERTS{alertstate="firing"})
        eval_time: 9m
        exp_samples: []
      - expr: group by (alertname, region, instance, of) (ALERTS{alertstate="firing"})
        eval_time: 11m
        exp_samples:
          - {labels: '{alertname="BizraRegionPending", region="eu"}', value: 1}

  - name: a mirror is paused for lack of room, and another because its region is in evidence
    interval: 1m
    input_series:
      - {series: 'bizra_mirror_paused{region="eu", instance="eu-1", of="us"}', values: '1x30'}
      - {series: 'bizra_mirror_paused{region="eu", instance="eu-1", of="ap"}', values: '1x30'}
      - {series: 'bizra_mirror_paused{region="eu", instance="eu-1", of="za"}', values: '0x30'}
      - {series: 'bizra_attest_evidence{region="eu", instance="eu-1", of="ap"}', values: '1x30'}
      - {series: 'bizra_attest_evidence{region="eu", instance="eu-1", of="us"}', values: '0x30'}
    promql_expr_test:
      - expr: group by (alertname, region, instance, of) (ALERTS{alertstate="firing", alertname="BizraCopyPaused"})
        eval_time: 11m
        exp_samples:
          - {labels: '{alertname="BizraCopyPaused", region="eu", instance="eu-1", of="us"}', value: 1}

  - name: pruning is two days late, or only one
    interval: 1m
    input_series:
      - {series: 'bizra_retention_late_days{region="eu", instance="eu-1", waits_for="archive"}', values: '2x90'}
      - {series: 'bizra_retention_late_days{region="eu", instance="eu-2", waits_for="archive"}', values: '1x90'}
    promql_expr_test:
      - expr: group by (alertname, instance, waits_for) (ALERTS{alertstate="firing"})
        eval_time: 70m
        exp_samples:
          - {labels: '{alertname="BizraPruningLate", instance="eu-1", waits_for="archive"}', value: 1}

  - name: disks fill up
    interval: 1m
    input_series:
      - {series: 'bizra_disk_free_bytes{region="eu", instance="eu-1"}', values: '1000000000x600'}
      - {series: 'bizra_disk_free_bytes{region="eu", instance="eu-2"}', values: '100000000000-50000000x600'}
      - {series: 'bizra_disk_free_bytes{region="us", instance="us-1"}', values: '100000000000-5000000x600'}
      - {series: 'bizra_disk_free_bytes{region="us", instance="us-2"}', values: '-1x600'}
      - {series: 'bizra_disk_free_files{region="eu", instance="eu-1"}', values: '9000x600'}
      - {series: 'bizra_disk_free_files{region="us", instance="us-1"}', values: '20000x600'}
      - {series: 'bizra_disk_free_files{region="us", instance="us-2"}', values: '-1x600'}
    promql_expr_test:
      - expr: group by (alertname, region, instance, of) (ALERTS{alertstate="firing"})
        eval_time: 9m
        exp_samples: []
      - expr: group by (alertname, region, instance, of) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="BizraFewInodes", region="eu", instance="eu-1"}', value: 1}
      - expr: group by (alertname, region, instance, of) (ALERTS{alertstate="firing"})
        eval_time: 8h
        exp_samples:
          - {labels: '{alertname="BizraFewInodes", region="eu", instance="eu-1"}', value: 1}
          - {labels: '{alertname="BizraDiskFillsUp", region="eu", instance="eu-1"}', value: 1}
          - {labels: '{alertname="BizraDiskFillsUp", region="eu", instance="eu-2"}', value: 1}

  - name: a snapshot fails, and the next one does not
    interval: 1m
    input_series:
      - {series: 'bizra_raft_snapshots_total{region="eu", instance="eu-1", result="failed"}', values: '0x10 1x200'}
      - {series: 'bizra_raft_snapshots_total{region="us", instance="us-1", result="failed"}', values: '3x210'}
    promql_expr_test:
      - expr: group by (alertname, region, instance, of) (ALERTS{alertstate="firing"})
        eval_time: 9m
        exp_samples: []
      - expr: group by (alertname, region, instance, of) (ALERTS{alertstate="firing"})
        eval_time: 12m
        exp_samples:
          - {labels: '{alertname="BizraSnapshotFailed", region="eu", instance="eu-1"}', value: 1}
      - expr: group by (alertname, region, instance, of) (ALERTS{alertstate="firing"})
        eval_time: 2h
        exp_samples: []

  - name: a clock is wrong
    interval: 1m
    input_series:
      - {series: 'bizra_raft_clock_offset_seconds{region="eu", instance="eu-1"}', values: '0x5 -7x10'}
      - {series: 'bizra_raft_clock_offset_seconds{region="us", instance="us-1"}', values: '0x15'}
    promql_expr_test:
      - expr: group by (alertname, region, instance, of) (ALERTS{alertstate="firing"})
        eval_time: 4m
        exp_samples: []
      - expr: group by (alertname, region, instance, of) (ALERTS{alertstate="firing"})
        eval_time: 7m
        exp_samples:
          - {labels: '{alertname="BizraClockWrong", region="eu", instance="eu-1"}', value: 1}

  - name: a region is overloaded for long, and another one for a moment
    interval: 1m
    input_series:
      - {series: 'bizra_raft_proofs_overloaded_total{region="eu", instance="eu-1"}', values: '0+600x60'}
      - {series: 'bizra_raft_proofs_overloaded_total{region="us", instance="us-1"}', values: '0x10 600x50'}
    promql_expr_test:
      - expr: group by (alertname, region, instance, of) (ALERTS{alertstate="firing"})
        eval_time: 9m
        exp_samples: []
      - expr: group by (alertname, region, instance, of) (ALERTS{alertstate="firing"})
        eval_time: 14m
        exp_samples:
          - {labels: '{alertname="BizraOverloaded", region="eu"}', value: 1}
      - expr: group by (alertname, region, instance, of) (ALERTS{alertstate="firing"})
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
      - expr: group by (alertname, region, instance, of) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples: []
      - expr: group by (alertname, region, instance, of) (ALERTS{alertstate="firing"})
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
      - expr: group by (alertname, region, instance, of) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples: []
      - expr: group by (alertname, region, instance, of) (ALERTS{alertstate="firing"})
        eval_time: 60m
        exp_samples:
          - {labels: '{alertname="BizraFATEDenials", region="eu"}', value: 1}

  - name: a reload fails, and a certificate expires soon
    interval: 1m
    input_series:
      - {series: 'bizra_node_reload_failed{region="eu", instance="eu-1"}', values: '1x20'}
      - {series: 'bizra_node_reload_failed{region="us", instance="us-1"}', values: '1x2 0x18'}
      - {series: 'bizra_node_expiry_timestamp_seconds{region="eu", instance="eu-2", what="certificate"}', values: '1210000x20'}
      - {series: 'bizra_node_expiry_timestamp_seconds{region="us", instance="us-1", what="certificate"}', values: '2000000x20'}
      - {series: 'bizra_node_expiry_timestamp_seconds{region="us", instance="us-1", what="invitation"}', values: '0x20'}
    promql_expr_test:
      - expr: group by (alertname, region, instance, of) (ALERTS{alertstate="firing"})
        eval_time: 4m
        exp_samples: []
      - expr: group by (alertname, region, instance, of) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="BizraReloadFailed", region="eu", instance="eu-1"}', value: 1}
          - {labels: '{alertname="BizraExpiresSoon", region="eu", instance="eu-2"}', value: 1}

  - name: a market is unequal
    interval: 1m
    input_series:
      - {series: 'bizra_market_gini{region="eu"}', values: '0.41x20'}
      - {series: 'bizra_market_gini{region="us"}', values: '0.40x20'}
    promql_expr_test:
      - expr: group by (alertname, region, instance, of) (ALERTS{alertstate="firing"})
        eval_time: 9m
        exp_samples: []
      - expr: group by (alertname, region, instance, of) (ALERTS{alertstate="firing"})
        eval_time: 11m
        exp_samples:
          - {labels: '{alertname="BizraMarketUnequal", region="eu"}', value: 1}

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
      - expr: group by (alertname, region, instance, of) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples: []
      - expr: group by (alertname, region, instance, of) (ALERTS{alertstate="firing"})
        eval_time: 25m
        exp_samples:
          - {labels: '{alertname="BizraAnchorsLate", region="eu"}', value: 1}

  - name: backups have stopped
    interval: 1m
    input_series:
      - {series: 'bizra_backup_timestamp_seconds{region="eu"}', values: '0+60x10 600x190'}
      - {series: 'bizra_backup_timestamp_seconds{region="us"}', values: '0+60x100 0x100'} # its node has restarted
    promql_expr_test:
      - expr: group by (alertname, region, instance, of) (ALERTS{alertstate="firing"})
        eval_time: 125m
        exp_samples: []
      - expr: group by (alertname, region, instance, of) (ALERTS{alertstate="firing"})
        eval_time: 180m
        exp_samples:
          - {labels: '{alertname="BizraBackupOld", region="eu"}', value: 1}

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
      - expr: group by (alertname, region, instance, of) (ALERTS{alertstate="firing"})
        eval_time: 14m
        exp_samples: []
      - expr: group by (alertname, region, instance, of) (ALERTS{alertstate="firing"})
        eval_time: 45m
        exp_samples:
          - {labels: '{alertname="BizraLakeBehind", region="slow"}', value: 1}
          - {labels: '{alertname="BizraLakeBehind", region="cut-off"}', value: 1}
          - {labels: '{alertname="BizraLakeBehind", region="gone"}', value: 1}
          - {labels: '{alertname="BizraLakeBehind", region="down"}', value: 1}

  - name: an upgrade is not finished
    interval: 1m
    input_series:
      - {series: 'bizra_fsm_state_version_waits{region="eu"}', values: '1x1500'}
      - {series: 'bizra_fsm_state_version_waits{region="us"}', values: '1x100 0x1400'}
    promql_expr_test:
      - expr: group by (alertname, region, instance, of) (ALERTS{alertstate="firing"})
        eval_time: 23h
        exp_samples: []
      - expr: group by (alertname, region, instance, of) (ALERTS{alertstate="firing"})
        eval_time: 1441m
        exp_samples:
          - {labels: '{alertname="BizraUpgradeUnfinished", region="eu"}', value: 1}

  - name: records are missing
    interval: 1m
    input_series:
      - {series: 'bizra_fsm_record_gaps{region="eu"}', values: '0x5 1x10'}
      - {series: 'bizra_fsm_record_gaps{region="us"}', values: '0x15'}
    promql_expr_test:
      - expr: group by (alertname, region, instance, of) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples: []
      - expr: group by (alertname, region, instance, of) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="BizraRecordsMissing", region="eu"}', value: 1}
