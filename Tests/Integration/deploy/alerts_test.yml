# Unit tests of Docs/Deploy/alerts.yml for `promtool test rules`. Each test lists all firing alerts.
# Instance "a" has the fault. Instance "b" is healthy or has a harmless form of the fault.
rule_files: [alerts.yml]
evaluation_interval: 1m

tests:
  - name: a restart raises no alert
    interval: 1m
    input_series:
      - &ready {series: 'raftlog_ready{instance="c", job="raftlog"}', values: 1x1600}
      - {series: 'up{instance="b", job="raftlog"}', values: 1 0 0 1}
    promql_expr_test:
      - expr: &firing count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 2m
        exp_samples: []

  - name: lost quorum
    interval: 1m
    input_series:
      - {series: 'up{instance="a", job="raftlog"}', values: 1 0x5}
      - {series: 'up{instance="b", job="other"}', values: 0x5}
      - {series: 'raftlog_ready{instance="c", job="raftlog"}', values: 1 0x5}
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="RaftlogNodeDown", instance="a"}', value: 1}
          - {labels: '{alertname="RaftlogNodeNotReady", instance="c"}', value: 1}
          - {labels: '{alertname="RaftlogNoNodeReady"}', value: 1}

  - name: elections and unknown outcomes
    interval: 1m
    input_series:
      - *ready
      - {series: 'raftlog_leader_changes_total{instance="a"}', values: 0+1x20}
      - {series: 'raftlog_leader_changes_total{instance="b"}', values: 1x10 2x10}
      - {series: 'raftlog_unknown_outcomes_total{instance="b"}', values: 0x10 9x10}
      - {series: 'raftlog_leader_changes_total{instance="c"}', values: 1x20}
      - {series: 'raftlog_unknown_outcomes_total{instance="c"}', values: 0x10 9x10}
    promql_expr_test:
      - expr: *firing
        eval_time: 18m
        exp_samples:
          - {labels: '{alertname="RaftlogFrequentElections", instance="a"}', value: 1}
          - {labels: '{alertname="RaftlogUnknownOutcomes", instance="c"}', value: 1}

  - name: lag
    interval: 1m
    input_series:
      - *ready
      - {series: 'raftlog_peer_lag{instance="a", peer="2"}', values: 0+5000x15}
      - {series: 'raftlog_peer_lag{instance="b", peer="2"}', values: 50000x8 10x7}
      - {series: 'raftlog_peer_clock_offset_seconds{instance="a", peer="2"}', values: -3x15}
      - {series: 'raftlog_peer_clock_offset_seconds{instance="b", peer="2"}', values: 0.2x15}
      - {series: 'raftlog_index{instance="a", kind="commit"}', values: 0+5000x15}
      - {series: 'raftlog_index{instance="a", kind="applied"}', values: 0x15}
      - {series: 'raftlog_index{instance="b", kind="commit"}', values: 100+5000x15}
      - {series: 'raftlog_index{instance="b", kind="applied"}', values: 0+5000x15}
    promql_expr_test:
      - expr: *firing
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="RaftlogFollowerLagging", instance="a"}', value: 1}
          - {labels: '{alertname="RaftlogClockSkew", instance="a"}', value: 1}
          - {labels: '{alertname="RaftlogApplyLagging", instance="a"}', value: 1}

  - name: disks
    interval: 1m
    input_series:
      - *ready
      - {series: 'raftlog_disk_full{instance="a"}', values: 0x12 1x3}
      - {series: 'raftlog_disk_full{instance="b"}', values: 1x12 0x3}
      - {series: 'raftlog_write_seconds_bucket{instance="a", le="0.1"}', values: 0+900x15}
      - {series: 'raftlog_write_seconds_bucket{instance="a", le="1"}', values: 0+1000x15}
      - {series: 'raftlog_write_seconds_bucket{instance="a", le="+Inf"}', values: 0+1000x15}
      - {series: 'raftlog_write_seconds_bucket{instance="b", le="0.1"}', values: 0+999x15}
      - {series: 'raftlog_write_seconds_bucket{instance="b", le="1"}', values: 0+1000x15}
      - {series: 'raftlog_write_seconds_bucket{instance="b", le="+Inf"}', values: 0+1000x15}
    promql_expr_test:
      - expr: *firing
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="RaftlogDiskFull", instance="a"}', value: 1}
          - {labels: '{alertname="RaftlogSlowDisk", instance="a"}', value: 1}

  - name: memory, where a limit of 0 means no limit
    interval: 1m
    input_series:
      - *ready
      - {series: 'raftlog_memory_used_bytes{instance="a"}', values: 90x6}
      - {series: 'raftlog_memory_limit_bytes{instance="a"}', values: 100x6}
      - {series: 'raftlog_memory_used_bytes{instance="b"}', values: 80x6}
      - {series: 'raftlog_memory_limit_bytes{instance="b"}', values: 100x6}
      - {series: 'raftlog_memory_used_bytes{instance="c"}', values: 90x6}
      - {series: 'raftlog_memory_limit_bytes{instance="c"}', values: 0x6}
    promql_expr_test:
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="RaftlogMemoryNearLimit", instance="a"}', value: 1}

  - name: certificates that expire in 13 and 15 days
    interval: 1m
    input_series:
      - *ready
      - {series: 'raftlog_tls_certificate_expiry_timestamp_seconds{instance="a"}', values: 1123200x1}
      - {series: 'raftlog_tls_certificate_expiry_timestamp_seconds{instance="b"}', values: 1296000x1}
    promql_expr_test:
      - expr: *firing
        eval_time: 1m
        exp_samples:
          - {labels: '{alertname="RaftlogCertificateExpiring", instance="a"}', value: 1}

  - name: archive, where a short outage is harmless
    interval: 1m
    input_series:
      - *ready
      - {series: 'raftlog_archive_lag_seconds{instance="a"}', values: 0+60x10}
      - {series: 'raftlog_archive_failing{instance="a"}', values: 1x10}
      - {series: 'raftlog_archive_gaps_total{instance="a"}', values: 0x5 1x4}
      - {series: 'raftlog_archive_lag_seconds{instance="b"}', values: 5x7 0+60x2}
      - {series: 'raftlog_archive_failing{instance="b"}', values: 0x7 1x2}
      - {series: 'raftlog_archive_gaps_total{instance="b"}', values: 1x10}
    promql_expr_test:
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="RaftlogArchiveLagging", instance="a"}', value: 1}
          - {labels: '{alertname="RaftlogArchiveFailing", instance="a"}', value: 1}
          - {labels: '{alertname="RaftlogArchiveGap", instance="a"}', value: 1}

  - name: dropped log messages
    interval: 1m
    input_series:
      - *ready
      - {series: 'raftlog_log_messages_dropped_total{instance="a"}', values: 0x10 3x5}
      - {series: 'raftlog_log_messages_dropped_total{instance="b"}', values: 0 3x15}
    promql_expr_test:
      - expr: *firing
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="RaftlogLogMessagesDropped", instance="a"}', value: 1}

  - name: corruption, also in the first sample of a target
    interval: 1m
    input_series:
      - *ready
      - {series: 'raftlog_corrupt_files_total{instance="a"}', values: 0x60 1x30}
      - {series: 'raftlog_corrupt_files_total{instance="b"}', values: 0 1x90}
      - {series: 'raftlog_corrupt_files_total{instance="c"}', values: _x60 1x30}
    promql_expr_test:
      - expr: *firing
        eval_time: 90m
        exp_samples:
          - {labels: '{alertname="RaftlogCorruptionDetected", instance="a"}', value: 1}
          - {labels: '{alertname="RaftlogCorruptionDetected", instance="c"}', value: 1}

  - name: damage that remains
    interval: 1m
    input_series:
      - *ready
      - {series: 'raftlog_unrepaired_files{instance="a"}', values: 1x15}
      - {series: 'raftlog_unrepaired_files{instance="b"}', values: 1x8 0x7}
      - {series: 'raftlog_unrepaired_files{instance="c"}', values: 0x15}
      - {series: 'raftlog_has_loss_record{instance="c"}', values: 1x15}
    promql_expr_test:
      - expr: *firing
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="RaftlogDamageNotRepaired", instance="a"}', value: 1}
          - {labels: '{alertname="RaftlogDamageNotRepaired", instance="c"}', value: 1}

  - name: replicas that differ
    interval: 1m
    input_series:
      - *ready
      - {series: 'raftlog_differing_replicas{instance="a"}', values: 0x8 1x7}
      - {series: 'raftlog_differing_replicas{instance="b"}', values: 1x8 0x7}
    promql_expr_test:
      - expr: *firing
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="RaftlogReplicasDiffer", instance="a"}', value: 1}

  - name: scrubbing, where a new target gets a full cycle
    interval: 1m
    input_series:
      - *ready
      - {series: 'raftlog_scrubbed_bytes_total{instance="a"}', values: 5x1600}
      - {series: 'raftlog_scrubbed_bytes_total{instance="b"}', values: 5x600 9x1000}
      - {series: 'raftlog_scrubbed_bytes_total{instance="c"}', values: _x600 5x1000}
    promql_expr_test:
      - expr: *firing
        eval_time: 26h
        exp_samples:
          - {labels: '{alertname="RaftlogScrubStalled", instance="a"}', value: 1}

  - name: consumer lag, which is harmless while it shrinks or is small
    interval: 1m
    input_series:
      - *ready
      - {series: 'raftlog_consumer_group_lag{instance="a", group="stuck"}', values: 20000x15}
      - {series: 'raftlog_consumer_group_lag{instance="b", group="stuck"}', values: 20000x15}
      - {series: 'raftlog_consumer_group_lag{instance="b", group="busy"}', values: 90000-1000x15}
      - {series: 'raftlog_consumer_group_lag{instance="b", group="small"}', values: 0+100x15}
    promql_expr_test:
      - expr: count by (alertname, group) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="RaftlogConsumerGroupLagging", group="stuck"}', value: 1}
