# SPDX-License-Identifier: Apache-2.0
# Alerts: first what users feel, then what will be felt if nobody looks.
groups:
  - name: quorate
    rules:
      - alert: QuorateNodeDown
        expr: up{job="quorate"} == 0
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          action: "One node of three may be missing; with a second one writes stop. Start it again, or replace it: docs/operations/failures.md."
      - alert: QuorateNotReady
        expr: quorate_node_ready == 0
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot serve linearizable requests"
          action: "GET /readyz says what is missing."
      - alert: QuorateNoLeader
        expr: max(quorate_node_groups_leaderless) > 0
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: "A group has had no leader for 15 seconds: its keys can be neither written nor read"
          action: "Are a majority of nodes up, and do they reach each other? quorate cluster status."
      - alert: QuorateGroupsExposed
        expr: max by (zone, host) (quorate_groups_exposed) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} groups would stop if {{ $labels.zone }} {{ $labels.host }} failed"
          action: "quorate cluster status names them. A cluster needs three zones, or three hosts, to survive the loss of one: docs/guide/regions.md."
      - alert: QuorateLeaseTooShort
        expr: quorate_node_lease_too_short == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The lease of {{ $labels.instance }} is too short for the distance to the other nodes"
          action: "Reads are slow, and caches have no hits. Set consensus.preset to continent or global: docs/guide/regions.md."
      - alert: QuorateNodeBusy
        expr: rate(quorate_node_busy_micros_total[5m]) > 0.8e6
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} works more than 80 % of the time"
          action: "Add processes or machines, and spread the load over more groups: docs/guide/capacity.md."
      - alert: QuorateAvailability
        expr: |
          ((sum(rate(quorate_http_requests_total{status="5xx",route!~"GET /(readyz|healthz)"}[5m])) or vector(0))
             + (sum(rate(quorate_resp_failed_total[5m])) or vector(0)))
            / ((sum(rate(quorate_http_requests_total[5m])) or vector(0))
                 + (sum(rate(quorate_resp_commands_total[5m])) or vector(0))) > 0.001
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "More than 0.1 % of the requests fail"
          action: "Which route, command and node: the dashboards' tables of errors."
      - alert: QuorateSlowWrites
        expr: |
          histogram_quantile(0.95, sum by (le, instance)
            (rate(quorate_http_request_seconds_bucket{route=~"PUT .*"}[5m]))) > 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "p95 of writes at {{ $labels.instance }} is over 100 ms"
          action: "A slow disk is the usual cause: see QuorateSlowDisk."
      - alert: QuorateSlowCommands
        expr: |
          histogram_quantile(0.95, sum by (le, instance)
            (rate(quorate_resp_command_seconds_bucket{command!~"b[lrz].*|xread.*|wait.*|lock.*|queue.consume|(task|stream)[.].*"}[5m]))) > 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "p95 of Redis clients' commands at {{ $labels.instance }} is over 100 ms"
          action: "As for slow writes; which command, tells the dashboard of the store."
      - alert: QuorateLongCommand
        expr: quorate_node_long_command_ms > 2000
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.command }} has blocked group {{ $labels.group }} at {{ $labels.instance }} for {{ $value }} ms"
          action: "quorate cluster status and the lines long_command of the log name its client. Make that client send smaller commands."
      - alert: QuorateSlowDisk
        expr: |
          histogram_quantile(0.99, sum by (le, instance)
            (rate(quorate_disk_sync_seconds_bucket[5m]))) > 0.05
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "One sync of a hundred takes {{ $labels.instance }} more than 50 ms"
          action: "Does something else write to that disk? Each write of a client waits for the syncs of a majority."
      - alert: QuorateElections
        expr: sum(increase(quorate_node_leader_changes_total[1h])) > 40 * max(quorate_node_groups)
        labels: {severity: warning}
        annotations:
          summary: "Leaders change more often than restarts explain"
          action: "Look for overloaded nodes, pauses of virtual machines, a network that loses packets."
      - alert: QuorateElectionsPerWeek
        expr: max(increase(quorate_node_leader_changes_total[7d])) / max(quorate_node_groups) > 20
        labels: {severity: warning}
        annotations:
          summary: "A group has changed its leader more than twenty times in a week, on average"
          action: "Restarts, moves and rebalances count too; if there were none, see QuorateElections."
      - alert: QuorateCertificateEnds
        expr: quorate_tls_certificate_days < 21
        labels: {severity: warning}
        annotations:
          summary: "The certificate of {{ $labels.instance }} ends in {{ $value }} days"
          action: "'quorate certs' makes new ones; copy them to the node and send it SIGHUP. Those that end together take the cluster down together."
      - alert: QuorateClockSet
        expr: abs(quorate_node_clock_behind_ms) > 5000
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The clock of {{ $labels.instance }} was set; its node draws near by an eighth of the time that passes"
          action: "Lifetimes are up to an eighth too short (clock ahead) or too long (behind) meanwhile. Is a time service running?"
      - alert: QuorateDeadMessages
        expr: sum(quorate_queue_dead_messages) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} messages were delivered too often, and wait for a person"
          action: "quorate queue ls shows where; quorate queue peek NAME --dead which. Then: redrive, or purge --dead."
      - alert: QuorateJobFailed
        expr: sum(quorate_stream_failed_jobs) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} jobs of streams have failed, and are not restarted"
          action: "quorate stream ls shows the errors. Submit the job again with --from JOB: it goes on from its last checkpoint."
      - alert: QuorateJobRestarts
        expr: quorate_stream_job_failures > 2
        labels: {severity: warning}
        annotations:
          summary: "The job {{ $labels.name }} has failed {{ $value }} times in a row"
          action: "quorate stream status {{ $labels.name }} has the error. Usually a broker or a directory of checkpoints does not respond."
      - alert: QuorateJobWaits
        expr: quorate_stream_job_running == 0 and quorate_stream_job_failures == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The job {{ $labels.name }} waits for a worker"
          action: "Start a worker for the pool {{ $labels.pool }}: quorate stream worker. quorate stream workers lists those that there are."
      - alert: QuorateJobBehind
        expr: quorate_stream_job_lag_rows > 10000 and deriv(quorate_stream_job_lag_rows[5m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The job {{ $labels.name }} is {{ $value }} rows behind, and falls further back"
          action: "If it is busy: quorate stream rescale {{ $labels.name }} N. If it is blocked, its sink or the checkpoints are slow."
      - alert: QuorateJobDropsRows
        expr: increase(quorate_stream_job_late_rows_total[10m]) + increase(quorate_stream_job_skipped_lines_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "The job {{ $labels.name }} has left out {{ $value }} rows in ten minutes, because they were late or could not be read"
          action: "quorate stream status {{ $labels.name }}. If late grows, let the watermark of the table wait longer. If skipped grows, a producer writes lines that do not fit the table."
      - alert: QuorateCheckpointLate
        expr: quorate_stream_job_checkpoint_age_ms > 60000 and quorate_stream_job_running == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The job {{ $labels.name }} has completed no checkpoint for a minute, so its results do not appear"
          action: "Is the directory of the checkpoints slow or full? quorate stream status {{ $labels.name }}."
      - alert: QuorateFollowerLate
        expr: quorate_node_lag_ms_max > 1000
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "A follower of a group led by {{ $labels.instance }} is more than a second late"
          action: "Is a node down, its disk slow, or the network between them? quorate cluster status shows which."
      - alert: QuorateFollowerBehind
        expr: quorate_node_lag_entries_max > 50000
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "A follower of a group led by {{ $labels.instance }} is far behind"
          action: "While it is, the loss of one more node may stop writes. quorate cluster status shows which."
      - alert: QuorateDamage
        expr: increase(quorate_node_holes_found_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} found log entries that its disk has lost or changed"
          action: "They were repaired from the other nodes; the disk should be replaced."
      - alert: QuorateWritesLost
        expr: increase(quorate_node_replicas_diverged_total[1h]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} had acknowledged writes that the cluster has lost"
          action: "A node was started from an older copy of its data directory. Restore what is missing from a backup; delete the directory next time."
      - alert: QuorateDamageAtStart
        expr: quorate_node_start_damages > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} found damage in its log or its snapshots when it started"
          action: "Its log says where (recovery). The other nodes repair it; the disk should be replaced. The alert ends with the next start that finds none."
      - alert: QuorateConnections
        expr: increase(quorate_http_connections_refused_total[5m]) + increase(quorate_resp_connections_refused_total[5m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} turns connections away"
          action: "http.connections_max, resp.connections_max, or clients that do not keep theirs."
      - alert: QuorateMemory
        expr: quorate_state_bytes > 0.8 * quorate_state_bytes_max
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The state of {{ $labels.instance }} has reached 80 % of its limit"
          action: "quorate_service_bytes shows which service has grown. Delete data, or raise memory.state_max: docs/guide/sizing.md."
      - alert: QuorateMemoryFull
        expr: quorate_state_bytes > quorate_state_bytes_max
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} refuses writes that need more memory"
          action: "Delete keys, consume or purge queues, or drop old runs. Reads and deletions still work."
      - alert: QuorateDiskLow
        expr: quorate_disk_free_bytes < 1e9 + quorate_state_bytes or quorate_disk_free_bytes < 0.1 * quorate_disk_bytes
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} has little room for the next snapshot"
          action: "Writes that add data will soon be refused. Free some space, or enlarge the disk. Never delete files in the data directory."
      - alert: QuorateDiskFull
        expr: quorate_disk_free_bytes < quorate_disk_reserve_bytes
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} refuses writes that add data, because its disk is nearly full"
          action: "Delete keys, or enlarge the disk. Reads, deletions and backups still work: docs/guide/sizing.md."
      - alert: QuorateBacklog
        expr: sum(quorate_queue_waiting_messages) > 100000 and deriv(sum(quorate_queue_waiting_messages)[15m:1m]) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} messages wait, and their number grows"
          action: "quorate queue ls shows where. Are its consumers running?"
      - alert: QuorateTasksWait
        expr: sum(quorate_task_waiting_tasks) > 0 and sum(quorate_task_running_tasks) == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} tasks wait, and none runs"
          action: "quorate runs show RUN says why. Usually its pool has no worker."
      - alert: QuorateCacheWritesLost
        expr: increase(quorate_cache_lost_writes_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has lost values of a cache with write_back"
          action: "A leader was cut off before it had saved them, or somebody gave them up. The lines cache of its log say how many."
      - alert: QuorateRetries
        expr: rate(quorate_node_retries_total[5m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The work {{ $labels.work }} fails again and again at {{ $labels.instance }}"
          action: "The lines retry of its log have the reason. cache_save: the backing of a region is down or full. snapshot: the disk is."
      - alert: QuorateBackupOld
        expr: time() - max(max_over_time(quorate_backup_completed_seconds[14d])) > 26 * 3600
        labels: {severity: warning}
        annotations:
          summary: "The last backup is more than 26 hours old"
          action: "Look at the job that runs quorate backup. This alert is silent until the first backup."
      - alert: QuorateStatesUnequal
        expr: increase(quorate_node_states_unequal_total[1h]) > 0
        labels: {severity: critical}
        annotations:
          summary: "A replica at {{ $labels.instance }} has changed by itself"
          action: "Its memory is faulty, or this is a bug. Restart the node without its data directory, and report it."
      - alert: QuorateHalted
        expr: quorate_node_groups_halted > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has halted a group, because it cannot apply its log"
          action: "quorate cluster status has the reason. If a command crashes the node, see 'A group is halted' in docs/operations/failures.md. If its release is too old, upgrade it."
