# SPDX-License-Identifier: Apache-2.0
# Alerts for problems that affect users now, and for those that will if nobody acts.
groups:
  - name: quorate
    rules:
      - alert: QuorateNodeDown
        expr: up{job="quorate"} == 0
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is not responding"
          action: "A three-node cluster tolerates one failed node. If a second fails, writes stop. Restart or replace the node; see docs/operations/failures.md."
      - alert: QuorateNoMajority
        expr: 0 < sum(up{job="quorate"}) <= count(up{job="quorate"}) / 2
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: "Only {{ $value }} nodes respond, which is not a majority"
          action: "Start the other nodes, or repair the network. If their data is lost, see 'A majority is permanently lost' in docs/operations/failures.md. Delete removed nodes from the targets."
      - alert: QuorateAllNodesDown
        expr: absent(up{job="quorate"} == 1)
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: "No node responds"
          action: "Start the nodes in any order. If they run, check the network, their certificates and the access token of Prometheus."
      - alert: QuorateNodeNotReady
        expr: quorate_node_ready == 0
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot serve linearizable requests"
          action: "GET /readyz shows the reason."
      # A node that is cut off sees no leaders either. In a real outage, most nodes report it.
      - alert: QuorateNoLeader
        expr: count(quorate_node_groups_leaderless > 0) > count(quorate_node_groups_leaderless) / 2
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: "A group has had no leader for 15 seconds, so its keys cannot be read or written"
          action: "Run quorate cluster status. Check that a majority of the nodes is up, and that they can reach each other."
      - alert: QuorateQuorumAtRisk
        expr: max by (zone, host) (quorate_groups_at_risk) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} groups would lose their majority if {{ $labels.zone }} {{ $labels.host }} failed"
          action: "quorate cluster status lists them. A cluster needs three zones, or three hosts, to survive the loss of one; see docs/reference/regions.md."
      - alert: QuorateLeaseTooShort
        expr: quorate_node_lease_too_short == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The leader lease of {{ $labels.instance }} is too short for the round-trip time to the other nodes"
          action: "Reads are slow, and caches have no hits. Set consensus.preset to continent or global; see docs/reference/regions.md."
      - alert: QuorateHighErrorRate
        expr: |
          ((sum(rate(quorate_http_requests_total{status="5xx",route!~"GET /(readyz|healthz)"}[5m])) or vector(0))
             + (sum(rate(quorate_resp_failed_total[5m])) or vector(0)))
            / ((sum(rate(quorate_http_requests_total[5m])) or vector(0))
                 + (sum(rate(quorate_resp_commands_total[5m])) or vector(0))) > 0.001
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "More than 0.1 % of the requests fail"
          action: "The error panels of the dashboards show the failing routes, commands and nodes."
      - alert: QuorateCommandsTooLarge
        expr: increase(quorate_resp_too_large_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Redis commands on {{ $labels.instance }} fail with TOOLARGE, and so will their retries"
          action: "The client's error names the limit, and failed_calls in INFO commandstats shows the command; see docs/reference/redis.md#large-data."
      - alert: QuorateSlowWrites
        expr: |
          histogram_quantile(0.95, sum by (le, instance)
            (rate(quorate_http_request_seconds_bucket{kind="write"}[5m]))) > 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The p95 write latency of {{ $labels.instance }} is over 100 ms"
          action: "A slow disk is the usual cause: see QuorateSlowDisk."
      - alert: QuorateSlowCommands
        expr: |
          histogram_quantile(0.95, sum by (le, instance)
            (rate(quorate_resp_command_seconds_bucket{command!~"b[lrz].*|xread.*|wait.*|lock[.](acquire.*|upgrade|call)|queue.consume|cache.load|task[.](take|next|wait|events)|stream.take"}[5m]))) > 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The p95 latency of Redis commands on {{ $labels.instance }} is over 100 ms"
          action: "A slow disk is the usual cause: see QuorateSlowDisk. The dashboard store.json shows the slowest commands."
      - alert: QuorateLongCommand
        expr: quorate_node_long_command_seconds > 2
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.command }} has blocked group {{ $labels.group }} at {{ $labels.instance }} for {{ $value | humanizeDuration }}"
          action: "quorate cluster status and the lines long_command of the log name its client. Make that client send smaller commands."
      - alert: QuorateSlowDisk
        expr: |
          histogram_quantile(0.99, sum by (le, instance)
            (rate(quorate_disk_sync_seconds_bucket[5m]))) > 0.05
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The p99 disk sync latency of {{ $labels.instance }} is over 50 ms"
          action: "Check whether another program writes to that disk. Every write waits until a majority of the nodes has synced it."
      - alert: QuorateFrequentElections
        expr: sum(increase(quorate_node_leader_changes_total[1h])) > 40 * max(quorate_node_groups)
        labels: {severity: warning}
        annotations:
          summary: "Leaders change more often than restarts can explain"
          action: "Check for overloaded nodes, paused virtual machines and packet loss."
      - alert: QuorateFrequentElectionsWeekly
        expr: max(increase(quorate_node_leader_changes_total[7d])) / max(quorate_node_groups) > 20
        labels: {severity: warning}
        annotations:
          summary: "On average, each group has changed its leader more than twenty times in a week"
          action: "Restarts, replica moves and rebalancing also change leaders. If there were none, see QuorateFrequentElections."
      - alert: QuorateCertificateExpiring
        expr: quorate_tls_certificate_expiry_timestamp_seconds - time() < 21 * 86400
        labels: {severity: warning}
        annotations:
          summary: "The certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          action: "Create a new certificate with 'quorate certs', copy it to the node, and send SIGHUP. If the certificates of all nodes expire together, the whole cluster stops."
      - alert: QuorateCertificateExpiringCritical
        expr: quorate_tls_certificate_expiry_timestamp_seconds - time() < 3 * 86400
        labels: {severity: critical}
        annotations:
          summary: "The certificate of {{ $labels.instance }} expires within three days, or has expired"
          action: "After the expiry, no client and no other node can connect. See 'Renewing a certificate' in docs/reference/security.md."
      - alert: QuorateClockSkew
        expr: abs(quorate_node_clock_offset_seconds) > 5 or quorate_node_clock_skewed == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The system clock of {{ $labels.instance }} has jumped; the node adjusts its own time gradually, by one second in eight"
          action: "Until then, TTLs are up to an eighth too short (if the clock jumped forward) or too long (if it jumped back). If most nodes report this, absolute expiry times are refused. Check that NTP is running."
      - alert: QuorateDeadMessages
        expr: sum(quorate_queue_dead_messages) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} dead messages have exceeded their delivery limit"
          action: "Find the queue with quorate queue list, and inspect the messages with quorate queue peek NAME --dead. Then use redrive or purge --dead."
      - alert: QuorateJobFailed
        expr: sum(quorate_stream_failed_jobs) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} stream jobs have failed and will not be restarted"
          action: "quorate stream list shows the errors. Resubmit the job with --from JOB to resume from its last checkpoint."
      - alert: QuorateJobRestarting
        expr: quorate_stream_job_failures > 2
        labels: {severity: warning}
        annotations:
          summary: "The job {{ $labels.name }} has failed {{ $value }} times in a row"
          action: "quorate stream status {{ $labels.name }} shows the error. Usually a broker or the checkpoint directory is unreachable."
      - alert: QuorateJobPending
        expr: quorate_stream_job_running == 0 and quorate_stream_job_failures == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The job {{ $labels.name }} is waiting for a worker"
          action: "Start a worker for the pool {{ $labels.pool }} with quorate stream worker. quorate stream workers lists the running workers."
      - alert: QuorateJobStalled
        expr: quorate_stream_job_stalled == 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "The job {{ $labels.name }} makes no progress: it waits for {{ $labels.step }}"
          action: "For a source or a sink, check that its brokers respond and that its queue has room. For a Python step, check the services that it calls."
      - alert: QuorateJobLagging
        expr: quorate_stream_job_lag_rows > 10000 and deriv(quorate_stream_job_lag_rows[5m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The job {{ $labels.name }} lags by {{ $value }} rows, and the lag is growing"
          action: "If the job is busy, run quorate stream rescale {{ $labels.name }} N. If it is blocked, its sink or its checkpoints are slow."
      - alert: QuorateJobDroppingRows
        expr: increase(quorate_stream_job_late_rows_total[10m]) + increase(quorate_stream_job_skipped_lines_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "The job {{ $labels.name }} has dropped {{ $value }} late or malformed rows in ten minutes"
          action: "Run quorate stream status {{ $labels.name }}. If 'late' grows, increase the watermark delay of the table. If 'skipped' grows, a producer writes lines that do not match the table."
      - alert: QuorateJobWatermarkAhead
        expr: quorate_stream_job_watermark_ahead_seconds > 60
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The event time of the job {{ $labels.name }} is ahead of the clock, so events with a correct time are late"
          action: "quorate stream status {{ $labels.name }} shows the partitions. Check the clocks and time zones of their producers."
      - alert: QuorateCheckpointOverdue
        expr: quorate_stream_job_checkpoint_age_seconds > 60 and quorate_stream_job_running == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The job {{ $labels.name }} has completed no checkpoint for a minute, so its output is not committed"
          action: "Check whether the checkpoint directory is slow or full, and run quorate stream status {{ $labels.name }}."
      - alert: QuorateReplicationLag
        expr: quorate_node_lag_max_seconds > 1
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "A follower of a group led by {{ $labels.instance }} lags by more than a second"
          action: "Check for a failed node, a slow disk or a slow network. quorate cluster status shows the follower."
      - alert: QuorateReplicationBacklog
        expr: quorate_node_lag_entries_max > 50000
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "A follower of a group led by {{ $labels.instance }} is far behind"
          action: "Until it catches up, the loss of another node may stop writes. quorate cluster status shows the follower."
      - alert: QuorateLogCorruption
        expr: increase(quorate_node_corrupt_entries_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} found missing or corrupt log entries on its disk"
          action: "The entries were repaired from the other nodes. Replace the disk."
      - alert: QuorateWritesLost
        expr: increase(quorate_node_replicas_diverged_total[1h]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} had acknowledged writes that the cluster has lost"
          action: "A node was started from an old copy of its data directory. Restore the missing data from a backup. Next time, start the node with an empty directory."
      - alert: QuorateCorruptionAtStartup
        expr: quorate_node_startup_corruptions > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} found corruption in its log or its snapshots at startup"
          action: "The 'recovery' lines in its log show where. The data is repaired from the other nodes. Replace the disk. The alert clears after a start without corruption."
      - alert: QuorateConnectionsRefused
        expr: increase(quorate_http_connections_refused_total[5m]) + increase(quorate_resp_connections_refused_total[5m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is rejecting connections"
          action: "Raise http.connections_max or resp.connections_max, and the limit on file descriptors, or make the clients reuse their connections."
      - alert: QuorateMemoryHigh
        expr: quorate_state_bytes - quorate_state_evictable_bytes - (quorate_state_spillable_bytes or 0 * quorate_state_bytes) > 0.8 * quorate_state_max_bytes
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The data on {{ $labels.instance }} that can be neither evicted nor spilled has reached 80 % of the memory limit"
          action: "quorate_service_bytes shows which service has grown. Delete data, or raise the limit; see docs/reference/sizing.md."
      - alert: QuorateMemoryFull
        expr: quorate_state_bytes - quorate_state_evictable_bytes - (quorate_state_spillable_bytes or 0 * quorate_state_bytes) >= 0.875 * quorate_state_max_bytes
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is rejecting pushes onto lists, or all writes that need more memory"
          action: "Delete keys, consume or purge queues, or drop old runs. Reads and deletions still work."
      - alert: QuorateSpilling
        expr: delta(quorate_state_spilled_bytes[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is moving values from memory to disk"
          action: "The data has outgrown the memory, usually because a job backlog grows. Check that the workers are running. Nothing is lost, but reading those values is slower; see docs/reference/sizing.md."
      - alert: QuorateSpillHigh
        expr: quorate_state_spilled_bytes > 0.8 * quorate_state_spilled_max_bytes
        labels: {severity: critical}
        annotations:
          summary: "The values on the disk of {{ $labels.instance }} have reached 80 % of their limit"
          action: "Producers will be refused soon after the limit is reached. Start more workers, delete data, or raise storage.spill_max if the disk has room."
      - alert: QuorateWritesThrottled
        expr: rate(quorate_node_throttled_seconds_total[5m]) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is slowing writers down, because snapshots cannot keep up with the log"
          action: "Look for a slow disk or a busy processor on the nodes of its groups, or write less; see docs/reference/sizing.md."
      - alert: QuorateDiskLow
        expr: quorate_disk_free_bytes < 1e9 + quorate_state_bytes + (quorate_state_spilled_bytes or 0 * quorate_state_bytes) or quorate_disk_free_bytes < 0.1 * quorate_disk_bytes
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} has little free space for the next snapshot"
          action: "The disk will soon be nearly full. Free some space, or enlarge the disk. Never delete files in the data directory."
      - alert: QuorateDiskFull
        expr: quorate_disk_free_bytes < quorate_disk_reserve_bytes
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.instance }} is nearly full"
          action: "Delete keys, or enlarge the disk. The node exits if the disk fills completely, and writes that add data are refused if a majority is nearly full: docs/reference/sizing.md."
      - alert: QuorateQueueBacklog
        expr: sum(quorate_queue_waiting_messages) > 100000 and deriv(sum(quorate_queue_waiting_messages)[15m:1m]) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} messages are waiting, and the backlog is growing"
          action: "Find the queue with quorate queue list, and check that its consumers are running."
      - alert: QuorateTasksPending
        expr: sum(quorate_task_waiting_tasks) > 0 and sum(quorate_task_running_tasks) == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} tasks are waiting, and none is running"
          action: "quorate runs info RUN shows the reason. Usually the run's pool has no worker."
      - alert: QuorateCacheWritesLost
        expr: increase(quorate_cache_lost_writes_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has lost unsaved values of a write_back cache"
          action: "A leader was cut off before it saved the values, or an operator discarded them. The 'cache' lines in its log show how many."
      - alert: QuorateBackgroundTaskFailing
        expr: rate(quorate_node_retries_total[5m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The background task {{ $labels.work }} keeps failing on {{ $labels.instance }}"
          action: "The 'retry' lines in its log show the reason. For cache_save, the backing store of a region is down or full. For snapshot, the disk is failing or full. For undecodable_command, report a bug."
      - alert: QuorateBackupOverdue
        expr: time() - max(max_over_time(quorate_backup_completed_timestamp_seconds[14d])) > 26 * 3600
        labels: {severity: warning}
        annotations:
          summary: "The last backup is more than 26 hours old"
          action: "Check the job that runs quorate backup, for example with journalctl -u quorate-backup. An archive does not count as a backup. This alert does not fire before the first backup."
      - alert: QuorateArchiveLagging
        expr: min by (job, archive) (quorate_archive_lag_seconds) > 900
        labels: {severity: warning}
        annotations:
          summary: "The archive {{ $labels.archive }} is more than 15 minutes behind"
          action: "Start quorate backup follow again. If the archive is no longer wanted, run quorate backup forget with its name."
      - alert: QuorateArchiveMissing
        expr: max(quorate_archive_missing) == 1
        labels: {severity: critical}
        annotations:
          summary: "The cluster was restored from one with an archive, but has none, so point-in-time recovery is off"
          action: "Start the archiver with a new directory. If no archive is wanted, run quorate backup forget missing."
      - alert: QuorateArchiveLogNearlyFull
        expr: quorate_backup_log_bytes > 0.75 * (quorate_backup_log_max_bytes > 0)  # 0 while the disk is full
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} will soon drop log entries that an archive lacks"
          action: "Start the archiver, or raise storage.backup_log_max. Otherwise the archive gets a gap."
      - alert: QuorateArchiveGap
        expr: time() - max by (job, archive) (quorate_archive_gap_timestamp_seconds) < 24 * 3600
        labels: {severity: critical}
        annotations:
          summary: "The archive {{ $labels.archive }} got a gap during the last day"
          action: "The archiver has started a new base backup. quorate backup verify shows which moments can still be restored."
      - alert: QuorateChecksumMismatch
        expr: increase(quorate_node_checksum_mismatches_total[1h]) > 0
        labels: {severity: critical}
        annotations:
          summary: "The state of a replica on {{ $labels.instance }} has changed without a write"
          action: "The cause is faulty memory or a bug. Restart the node with an empty data directory, and report the problem."
      - alert: QuorateGroupHalted
        expr: quorate_node_groups_halted > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has halted a group, because it cannot apply its log"
          action: "quorate cluster status has the reason. If a command crashes the node, see 'A group is halted' in docs/operations/failures.md. If its release is too old, upgrade it."
  # These rules add the metric names in the style of other stream platforms.
  - name: quorate-stream-names
    rules:
      - record: records_processed_total
        expr: quorate_stream_job_rows_total
      - record: checkpoint_age_seconds
        expr: quorate_stream_job_checkpoint_age_seconds
