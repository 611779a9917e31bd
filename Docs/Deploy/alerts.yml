# Prometheus alert rules for one cluster, scraped as the job "raftlog". In Docs/Guides,
# ServerReference.md describes the metrics, and Operations.md the remedies.
groups:
  - name: raftlog-availability
    rules:
      - alert: RaftlogNoNodeReady
        expr: absent(raftlog_ready{job="raftlog"} == 1)
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: No node can serve clients. Start or reconnect a majority of the voters.

      - alert: RaftlogNodeDown
        expr: up{job="raftlog"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: The node does not respond. Start or replace it before another node fails.

      - alert: RaftlogNodeNotReady
        expr: raftlog_ready == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: The node cannot serve clients. Its /readyz gives the reason.

      - alert: RaftlogFrequentElections
        expr: increase(raftlog_leader_changes_total[15m]) > 5
        labels: {severity: warning}
        annotations:
          summary: The leader changes often. Check for disk, network and CPU stalls.

      - alert: RaftlogUnknownOutcomes
        expr: >-
          increase(raftlog_unknown_outcomes_total[10m]) > 0
          unless increase(raftlog_leader_changes_total[15m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Writes have unknown outcomes without an election. Check the network.

      - alert: RaftlogFollowerLagging
        expr: raftlog_peer_lag > 10000
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.peer }} is not catching up. Check its disk and network.

      - alert: RaftlogClockSkew
        expr: abs(raftlog_peer_clock_offset_seconds) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The clock of node {{ $labels.peer }} differs from this node's. Check NTP on both.

      - alert: RaftlogApplyLagging
        expr: raftlog_index{kind="commit"} - ignoring (kind) raftlog_index{kind="applied"} > 10000
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The state machine lags behind the log. Check the node's CPU usage.

      # Every node reports the same groups. Adjust the threshold to the rate of your streams.
      - alert: RaftlogConsumerGroupLagging
        expr: >-
          max by (stream, group) (raftlog_consumer_group_lag) > 10000
          and max by (stream, group) (delta(raftlog_consumer_group_lag[10m])) >= 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            Group {{ $labels.group }} of stream {{ $labels.stream }} is not catching up. Start or
            add workers before retention deletes its records.

  - name: raftlog-resources
    rules:
      - alert: RaftlogDiskFull
        expr: raftlog_disk_full == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The node has no disk space. Delete keys, or enlarge the disk or --log-max.

      - alert: RaftlogSlowDisk
        expr: histogram_quantile(0.99, rate(raftlog_write_seconds_bucket[5m])) > 0.25
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The p99 latency of log writes exceeds 250 ms. Check the device.

      - alert: RaftlogMemoryNearLimit
        expr: raftlog_memory_used_bytes / (raftlog_memory_limit_bytes > 0) > 0.85
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Writes will soon fail with OOM. Delete keys, or raise the memory limit.

      - alert: RaftlogCertificateExpiring
        expr: raftlog_tls_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: The {{ $labels.certificate }} certificate expires within 14 days. Renew it.

      - alert: RaftlogLogMessagesDropped
        expr: increase(raftlog_log_messages_dropped_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: The node drops log messages. Check the process that reads its standard error.

  - name: raftlog-archive
    rules:
      # Assumes that --archive-every is well below five minutes.
      - alert: RaftlogArchiveLagging
        expr: raftlog_archive_lag_seconds > 300
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Recent writes are not in the archive. Check that the store responds.

      - alert: RaftlogArchiveFailing
        expr: raftlog_archive_failing == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The node cannot use the archive. `raftlog status` gives the reason.

      - alert: RaftlogArchiveGap
        expr: increase(raftlog_archive_gaps_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: A period cannot be restored. Check the store and --archive-backlog-max.

  - name: raftlog-integrity
    rules:
      # The second condition covers damage that a new target reports in its first sample.
      - alert: RaftlogCorruptionDetected
        expr: >-
          increase(raftlog_corrupt_files_total[1h]) > 0
          or (raftlog_corrupt_files_total > 0 unless raftlog_corrupt_files_total offset 1h)
        labels: {severity: warning}
        annotations:
          summary: The node found a damaged file. Check its log messages and the device.

      - alert: RaftlogDamageNotRepaired
        expr: raftlog_unrepaired_files > 0 or raftlog_has_loss_record == 1
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: The node cannot restore damaged data. Start all members; run `raftlog status`.

      - alert: RaftlogReplicasDiffer
        expr: raftlog_differing_replicas > 0
        labels: {severity: critical}
        annotations:
          summary: Members have different data. Run `raftlog status`, and rebuild the cluster from a correct node.

      # Assumes the default of --scrub-every, 24 hours.
      - alert: RaftlogScrubStalled
        expr: >-
          increase(raftlog_scrubbed_bytes_total[25h]) == 0
          and raftlog_scrubbed_bytes_total offset 25h
        labels: {severity: warning}
        annotations:
          summary: The node has not scrubbed anything for a day. The disk may be overloaded.
