# Alerts for a Ringhold cluster, and the recording rules of its dashboards: add this file to `rule_files` of Prometheus. See
# docs/metrics.md.
groups:
  # Percentiles over five minutes, in seconds; 0 if nothing was measured. Alerts and the dashboards in deploy/grafana use them.
  - name: ringhold-recording
    rules:
      - record: job_instance:ringhold_ask_duration_seconds:p50_5m
        expr: >-
          histogram_quantile(0.5, sum by (job, instance, le) (rate(ringhold_ask_duration_seconds_bucket[5m]))) >= 0
          or 0 * sum by (job, instance) (ringhold_ask_duration_seconds_count)

      - record: job_instance:ringhold_ask_duration_seconds:p99_5m
        expr: >-
          histogram_quantile(0.99, sum by (job, instance, le) (rate(ringhold_ask_duration_seconds_bucket[5m]))) >= 0
          or 0 * sum by (job, instance) (ringhold_ask_duration_seconds_count)

      - record: job_instance:ringhold_enqueue_duration_seconds:p99_5m
        expr: >-
          histogram_quantile(0.99, sum by (job, instance, le) (rate(ringhold_enqueue_duration_seconds_bucket[5m]))) >= 0
          or 0 * sum by (job, instance) (ringhold_enqueue_duration_seconds_count)

      - record: job_instance:ringhold_dequeue_duration_seconds:p99_5m
        expr: >-
          histogram_quantile(0.99, sum by (job, instance, le) (rate(ringhold_dequeue_duration_seconds_bucket[5m]))) >= 0
          or 0 * sum by (job, instance) (ringhold_dequeue_duration_seconds_count)

      - record: job_instance_device:ringhold_message_wait_seconds:p50_5m
        expr: >-
          histogram_quantile(0.5, sum by (job, instance, device, le) (rate(ringhold_message_wait_seconds_bucket[5m]))) >= 0
          or 0 * sum by (job, instance, device) (ringhold_message_wait_seconds_count)

      - record: job_instance_device:ringhold_message_wait_seconds:p99_5m
        expr: >-
          histogram_quantile(0.99, sum by (job, instance, device, le) (rate(ringhold_message_wait_seconds_bucket[5m]))) >= 0
          or 0 * sum by (job, instance, device) (ringhold_message_wait_seconds_count)

      - record: job_instance_device:ringhold_handler_duration_seconds:p50_5m
        expr: >-
          histogram_quantile(0.5, sum by (job, instance, device, le) (rate(ringhold_handler_duration_seconds_bucket[5m]))) >= 0
          or 0 * sum by (job, instance, device) (ringhold_handler_duration_seconds_count)

      - record: job_instance_device:ringhold_handler_duration_seconds:p99_5m
        expr: >-
          histogram_quantile(0.99, sum by (job, instance, device, le) (rate(ringhold_handler_duration_seconds_bucket[5m]))) >= 0
          or 0 * sum by (job, instance, device) (ringhold_handler_duration_seconds_count)

  - name: ringhold
    rules:
      - alert: RingholdNodeDown
        # By the job's name, by the label that nodes have on Kubernetes, or because it was a node within the last day.
        expr: >-
          up{job=~"ringhold.*"} == 0
          or up{app_kubernetes_io_name="ringhold"} == 0
          or up == 0 and on (job, instance) last_over_time(ringhold_build_info[1d])
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          description: "The node is down or still starting. Check its log, and /ready on its health address."
          runbook: docs/health.md

      - alert: RingholdNoLeader
        expr: max by (job) (ringhold_cluster_has_leader) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The cluster has no leader"
          description: "No quorum of the voters can reach each other. Actors stop once their nodes' leases expire."
          runbook: docs/cluster.md

      - alert: RingholdActorsUnreachable
        expr: max by (job) (ringhold_shards_unreachable) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The actors of {{ $value }} shards cannot be reached"
          description: "Their node is down, and no other node has an in-sync replica. Find the node with `ringhold cluster status`, and start it."
          runbook: docs/cluster.md#a-node-that-is-gone-for-good

      - alert: RingholdUnevenShards
        expr: ringhold_shards_share_ratio >= 1.5
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanize }} times its share of the shards"
          description: "This node has more load than the others. `ringhold cluster status` shows why no shards move; `ringhold cluster rebalance` spreads the shards."
          runbook: docs/placement.md

      - alert: RingholdDeviceDown
        expr: ringhold_device_running == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Device {{ $labels.device }} of {{ $labels.instance }} is not running"
          description: "`ringhold health devices` shows the cause."
          runbook: docs/runbooks/ring-kernel-hung-or-crashed.md

      - alert: RingholdDeviceRestarts
        # More than one: `increase` extrapolates, and makes a little more than 1 of one.
        expr: increase(ringhold_device_host_restarts_total[1h]) > 1.5
        labels: {severity: warning}
        annotations:
          summary: "Device {{ $labels.device }} of {{ $labels.instance }} restarts repeatedly"
          description: "Its host was replaced {{ $value | humanize }} times within an hour."
          runbook: docs/runbooks/ring-kernel-hung-or-crashed.md

      - alert: RingholdCopiesMissing
        expr: ringhold_copies_missing > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Checkpoints of {{ $value }} devices of {{ $labels.instance }} lack a replica"
          description: "If this node dies now, recent changes to its actors may be lost. `ringhold health` shows which replica is behind."
          runbook: docs/health.md#missing-replicas

      - alert: RingholdQueueFull
        expr: increase(ringhold_clients_slowed_total[5m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Clients fill the queues of device {{ $labels.device }} of {{ $labels.instance }}, and are slowed down"
          description: "Clients send messages faster than the device handles them. `ringhold actor busy` shows the busiest actors."
          runbook: docs/runbooks/high-message-latency.md

      - alert: RingholdSlowAnswers
        expr: job_instance:ringhold_ask_duration_seconds:p99_5m > 0.25
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The p99 latency of asks at {{ $labels.instance }} is {{ $value | humanizeDuration }}"
          description: "Adjust the threshold to your clients' needs. `ringhold top` shows full queues, `ringhold actor busy` busy actors."
          runbook: docs/runbooks/high-message-latency.md

      - alert: RingholdNoAnswers
        # The time of an ask is measured once it is answered.
        expr: ringhold_asks_waiting > 0 and increase(ringhold_ask_duration_seconds_count[5m]) == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} asks at {{ $labels.instance }} wait, and none is answered"
          description: "Messages between actors may fill a queue and block those from clients. `ringhold actor busy` shows the busiest."
          runbook: docs/runbooks/high-message-latency.md

      - alert: RingholdHighMessageLatency
        expr: job_instance_device:ringhold_message_wait_seconds:p99_5m > 0.05
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The p99 queueing time on device {{ $labels.device }} of {{ $labels.instance }} is {{ $value | humanizeDuration }}"
          description: "Adjust the threshold to your actors' needs. `ringhold actor busy` shows the busiest actors."
          runbook: docs/runbooks/high-message-latency.md

      - alert: RingholdDeviceMemoryFull
        expr: ringhold_device_memory_ratio > 0.9
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The memory of device {{ $labels.device }} of {{ $labels.instance }} is {{ $value | humanizePercentage }} full"
          description: "From 95 % on, clients' tells to it wait. `ringhold_type_memory_bytes` shows which actor types take the most."
          runbook: docs/runbooks/device-memory-grows.md

      - alert: RingholdDeviceMemoryFragmented
        expr: ringhold_device_memory_fragmentation_ratio > 0.5 and ringhold_device_memory_bytes > 64000000
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the actor memory on device {{ $labels.device }} of {{ $labels.instance }} is unused"
          description: "The memory of stopped actors has not been released. Releasing it requires checkpoints."
          runbook: docs/runbooks/device-memory-grows.md

      - alert: RingholdLoadShedding
        expr: ringhold_load_shedding_level > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} refuses load"
          description: "The node is short of memory or capacity; `ringhold status` shows which."
          runbook: docs/overload.md

      - alert: RingholdCheckpointFailing
        expr: ringhold_checkpoint_failing == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Device {{ $labels.device }} of {{ $labels.instance }} cannot store checkpoints"
          description: "Replies of `committed` actors are delayed. The disk may be full; `ringhold status` shows the cause."
          runbook: docs/recovery.md

      - alert: RingholdDataDamaged
        expr: ringhold_scrub_unrepaired > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has damaged data that is not repaired"
          description: "A restart of the node may lose this replica. `ringhold health cluster` shows why the repair waits."
          runbook: docs/scrubbing.md#when-damage-is-reported

      - alert: RingholdDiskDamagesData
        expr: increase(ringhold_scrub_damage_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Scrubbing has found damaged data on {{ $labels.instance }}"
          description: "The node repairs the data, but its disk may be failing."
          runbook: docs/scrubbing.md#when-damage-is-reported

      # Raise the limit if `checkpoints.scrub_interval` is longer than a day.
      - alert: RingholdScrubOverdue
        expr: ringhold_scrub_age_seconds > 172800
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has not completed a scrub for {{ $value | humanizeDuration }}"
          description: "Damage would go unnoticed. Either scrubs fail, which the node logs, or their rate is too low for the data."
          runbook: docs/scrubbing.md

      - alert: RingholdClockError
        expr: ringhold_clock_error_seconds > 0.0001
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The time of device {{ $labels.device }} of {{ $labels.instance }} may be off by {{ $value | humanizeDuration }}"
          description: "The GPU's clock cannot be mapped to the host's as closely as usual."
          runbook: docs/runbooks/clock-drift.md

      - alert: RingholdClockPauses
        expr: increase(ringhold_clock_pauses_total[1h]) > 1.5
        labels: {severity: warning}
        annotations:
          summary: "Device {{ $labels.device }} of {{ $labels.instance }} pauses repeatedly because its time is wrong"
          description: "The host's clock is being corrected too fast, or the GPU's does not run evenly."
          runbook: docs/runbooks/clock-drift.md

      - alert: RingholdClockAhead
        expr: ringhold_logical_clock_ahead_seconds > 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Timestamps of device {{ $labels.device }} of {{ $labels.instance }} are {{ $value | humanizeDuration }} ahead of its clock"
          description: "Another machine's clock is ahead, or this one's is behind. Check that all of them are synchronised."
          runbook: docs/runbooks/clock-drift.md

      - alert: RingholdCausalityViolation
        expr: increase(ringhold_causality_violations_total[1h]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has sent answers with timestamps that are too early"
          description: "This is a bug in Ringhold. Please report it, with the node's log."
          runbook: docs/metrics.md

      - alert: RingholdCertificateExpires
        expr: ringhold_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: "The certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          description: "Other nodes refuse an expired certificate. `ringhold cluster certificate --role node` renews it while the node runs."
          runbook: docs/certificates.md

      # The timestamp is 0 until the first backup, so a schedule that has never worked fires too.
      - alert: RingholdBackupOverdue
        expr: >-
          time() - max by (job) (ringhold_backup_last_success_timestamp_seconds)
          > 1.5 * min by (job) (ringhold_backup_interval_seconds)
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} has no recent backup"
          description: "Search the logs of the nodes for `the scheduled backup has failed`."
          runbook: docs/backup.md#scheduled-backups

      - alert: RingholdTracesDropped
        expr: rate(ringhold_trace_spans_dropped_total[5m]) > 0
        for: 15m
        labels: {severity: info}
        annotations:
          summary: "{{ $labels.instance }} is dropping trace spans"
          description: "The collector may be down or slow: see the node's log. Otherwise, trace fewer messages (`traced_one_in`)."
          runbook: docs/traces.md

      - alert: RingholdDeadLetters
        expr: increase(ringhold_dead_letters_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has new dead letters"
          description: "`ringhold deadletter list` shows the messages, and why no actor handled them."
          runbook: docs/runbooks/actors-lost-or-quarantined.md

      - alert: RingholdDeadLetterQuota
        expr: ringhold_dead_letter_quota_ratio > 0.8
        labels: {severity: warning}
        annotations:
          summary: "Dead letters nearly fill their quota on {{ $labels.instance }}"
          description: "Once it is full, tells and timers wait. Retry or drop the letters, or raise `dead_letter_bytes`."
          runbook: docs/dead-letters.md

      # Raise the limit if a consumer runs on a schedule.
      - alert: RingholdConsumerLags
        expr: max by (job, tenant, actor_type, consumer) (ringhold_consumer_lag_seconds) > 300
        labels: {severity: warning}
        annotations:
          summary: "The consumer {{ $labels.consumer }} of {{ $labels.actor_type }} lags by {{ $value | humanizeDuration }}"
          description: "It is stopped, stuck or too slow. `ringhold events list` shows its unacknowledged events."
          runbook: docs/runbooks/consumer-lags.md

      - alert: RingholdEventQuota
        expr: ringhold_event_quota_ratio > 0.8
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Events use {{ $value | humanizePercentage }} of their quota on {{ $labels.instance }}"
          description: "Once it is full, messages and timers wait. Run or delete the consumer that lags, or raise `event_bytes`."
          runbook: docs/runbooks/consumer-lags.md
