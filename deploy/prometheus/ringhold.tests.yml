# Each alert fires when it should, and not before: `promtool test rules ringhold.tests.yml`.
rule_files: [ringhold.rules.yml]
evaluation_interval: 1m
group_eval_order: [ringhold-recording, ringhold]
tests:
  - name: everything goes wrong
    interval: 1m
    input_series:
      - {series: 'up{job="ringhold", instance="a"}', values: "1 1 0x30"}
      - {series: 'ringhold_cluster_has_leader{job="ringhold", instance="b"}', values: "1 0x30"}
      - {series: 'ringhold_shards_unreachable{job="ringhold", instance="b"}', values: "0 1365x30"}
      - {series: 'ringhold_shards_share_ratio{instance="b"}', values: "1 3x30"}
      - {series: 'ringhold_device_running{instance="b", device="cpu0"}', values: "1 0x30"}
      - {series: 'ringhold_device_host_restarts_total{instance="b", device="cpu0"}', values: "0 1 2 3x30"}
      - {series: 'ringhold_copies_missing{instance="b"}', values: "1x30"}
      - {series: 'ringhold_clients_slowed_total{instance="b", device="cpu0"}', values: "0+1x30"}
      - {series: 'ringhold_ask_duration_seconds_bucket{instance="b", le="0.25"}', values: "0+1x30"}
      - {series: 'ringhold_ask_duration_seconds_bucket{instance="b", le="0.5"}', values: "0+60x30"}
      - {series: 'ringhold_ask_duration_seconds_bucket{instance="b", le="+Inf"}', values: "0+60x30"}
      - {series: 'ringhold_message_wait_seconds_bucket{instance="b", device="cpu0", le="0.0625"}', values: "0+1x30"}
      - {series: 'ringhold_message_wait_seconds_bucket{instance="b", device="cpu0", le="0.125"}', values: "0+60x30"}
      - {series: 'ringhold_message_wait_seconds_bucket{instance="b", device="cpu0", le="+Inf"}', values: "0+60x30"}
      - {series: 'ringhold_asks_waiting{instance="c"}', values: "3x30"}
      - {series: 'ringhold_ask_duration_seconds_count{instance="c"}', values: "7x30"}
      - {series: 'ringhold_load_shedding_level{instance="b"}', values: "2x30"}
      - {series: 'ringhold_checkpoint_failing{instance="b", device="cpu0"}', values: "1x30"}
      - {series: 'ringhold_device_memory_ratio{instance="b", device="cuda0"}', values: "0.91x30"}
      - {series: 'ringhold_device_memory_fragmentation_ratio{instance="b", device="cuda0"}', values: "0.51x30"}
      - {series: 'ringhold_device_memory_bytes{instance="b", device="cuda0"}', values: "65000000x30"}
      - {series: 'ringhold_clock_error_seconds{instance="b", device="cuda0"}', values: "0.0005x30"}
      - {series: 'ringhold_clock_pauses_total{instance="b", device="cuda0"}', values: "0 0 0 3x30"}
      - {series: 'ringhold_logical_clock_ahead_seconds{instance="b", device="cuda0"}', values: "0.2x30"}
      - {series: 'ringhold_causality_violations_total{instance="b"}', values: "0 0 0 0 1x30"}
      # 14 days and 7 minutes from the start of the test.
      - {series: 'ringhold_certificate_expiry_timestamp_seconds{instance="b"}', values: "1210020x30"}
      - {series: 'ringhold_trace_spans_dropped_total{instance="b"}', values: "0+10x30"}
      - {series: 'ringhold_dead_letters_total{instance="b"}', values: "0 0 5x30"}
      - {series: 'ringhold_dead_letter_quota_ratio{instance="b", device="cpu0"}', values: "0 0 0 0.9x30"}
      - {series: 'ringhold_scrub_unrepaired{instance="b"}', values: "0 0 1x30"}
      - {series: 'ringhold_scrub_damage_total{instance="b"}', values: "0 0 1x30"}
      - {series: 'ringhold_scrub_age_seconds{instance="b"}', values: "172620+60x30"}
      - {series: 'ringhold_consumer_lag_seconds{instance="b", actor_type="plane", consumer="pager"}', values: "0+60x30"}
      - {series: 'ringhold_event_quota_ratio{instance="b"}', values: "0 0 0 0.81x30"}
    promql_expr_test:
      # The minute in which each alert begins to fire.
      - expr: min by (alertname) (min_over_time(timestamp(ALERTS{alertstate="firing"})[30m:1m])) / 60
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="RingholdNodeDown"}', value: 3}
          - {labels: '{alertname="RingholdNoLeader"}', value: 2}
          - {labels: '{alertname="RingholdActorsUnreachable"}', value: 2}
          - {labels: '{alertname="RingholdUnevenShards"}', value: 16}
          - {labels: '{alertname="RingholdDeviceDown"}', value: 2}
          - {labels: '{alertname="RingholdDeviceRestarts"}', value: 2}
          - {labels: '{alertname="RingholdCopiesMissing"}', value: 10}
          - {labels: '{alertname="RingholdQueueFull"}', value: 6}
          - {labels: '{alertname="RingholdSlowAnswers"}', value: 6}
          - {labels: '{alertname="RingholdNoAnswers"}', value: 6}
          - {labels: '{alertname="RingholdHighMessageLatency"}', value: 6}
          - {labels: '{alertname="RingholdDeviceMemoryFull"}', value: 5}
          - {labels: '{alertname="RingholdDeviceMemoryFragmented"}', value: 10}
          - {labels: '{alertname="RingholdLoadShedding"}', value: 5}
          - {labels: '{alertname="RingholdCheckpointFailing"}', value: 1}
          - {labels: '{alertname="RingholdDataDamaged"}', value: 7}
          - {labels: '{alertname="RingholdDiskDamagesData"}', value: 2}
          - {labels: '{alertname="RingholdScrubOverdue"}', value: 4}
          - {labels: '{alertname="RingholdClockError"}', value: 5}
          - {labels: '{alertname="RingholdClockPauses"}', value: 3}
          - {labels: '{alertname="RingholdClockAhead"}', value: 5}
          - {labels: '{alertname="RingholdCausalityViolation"}', value: 4}
          - {labels: '{alertname="RingholdCertificateExpires"}', value: 8}
          - {labels: '{alertname="RingholdTracesDropped"}', value: 16}
          - {labels: '{alertname="RingholdDeadLetters"}', value: 2}
          - {labels: '{alertname="RingholdDeadLetterQuota"}', value: 3}
          - {labels: '{alertname="RingholdConsumerLags"}', value: 6}
          - {labels: '{alertname="RingholdEventQuota"}', value: 4}

  - name: everything is only just well
    interval: 1m
    input_series:
      # Asks wait, and are answered.
      - {series: 'ringhold_asks_waiting{instance="c"}', values: "3x90"}
      - {series: 'ringhold_ask_duration_seconds_count{instance="c"}', values: "0+1x90"}
      - {series: 'up{job="ringhold", instance="a"}', values: "1x90"}
      # Another job's.
      - {series: 'up{job="node", instance="a"}', values: "0x90"}
      # One of two nodes knows no leader.
      - {series: 'ringhold_cluster_has_leader{job="ringhold", instance="a"}', values: "1x90"}
      - {series: 'ringhold_cluster_has_leader{job="ringhold", instance="b"}', values: "0x90"}
      - {series: 'ringhold_device_running{instance="b", device="cpu0"}', values: "1x90"}
      - {series: 'ringhold_device_host_restarts_total{instance="b", device="cpu0"}', values: "0x10 1x80"}
      # Shards fail over, and one node has more than its share until they are spread.
      - {series: 'ringhold_shards_unreachable{job="ringhold", instance="b"}', values: "0x10 1365 0x80"}
      - {series: 'ringhold_shards_share_ratio{instance="b"}', values: "1x10 3x13 1.4x70"}
      # A copy is missing for nine minutes.
      - {series: 'ringhold_copies_missing{instance="b"}', values: "0 1x8 0x80"}
      # Clients were slowed down once.
      - {series: 'ringhold_clients_slowed_total{instance="b", device="cpu0"}', values: "0x10 3x80"}
      - {series: 'ringhold_ask_duration_seconds_bucket{instance="b", le="0.25"}', values: "0+60x90"}
      - {series: 'ringhold_ask_duration_seconds_bucket{instance="b", le="+Inf"}', values: "0+60x90"}
      - {series: 'ringhold_message_wait_seconds_bucket{instance="b", device="cpu0", le="0.03125"}', values: "0+60x90"}
      - {series: 'ringhold_message_wait_seconds_bucket{instance="b", device="cpu0", le="+Inf"}', values: "0+60x90"}
      # An idle device.
      - {series: 'ringhold_message_wait_seconds_bucket{instance="b", device="cpu1", le="+Inf"}', values: "7x90"}
      - {series: 'ringhold_message_wait_seconds_count{instance="b", device="cpu1"}', values: "7x90"}
      - {series: 'ringhold_load_shedding_level{instance="b"}', values: "0x90"}
      - {series: 'ringhold_checkpoint_failing{instance="b", device="cpu0"}', values: "0x90"}
      - {series: 'ringhold_device_memory_ratio{instance="b", device="cuda0"}', values: "0.9x90"}
      # Of little memory, most may be unused.
      - {series: 'ringhold_device_memory_fragmentation_ratio{instance="b", device="cuda0"}', values: "0.9x90"}
      - {series: 'ringhold_device_memory_bytes{instance="b", device="cuda0"}', values: "1000000x90"}
      # A device without its own memory has no limit.
      - {series: 'ringhold_clock_error_seconds{instance="b", device="cuda0"}', values: "0.0001x90"}
      - {series: 'ringhold_logical_clock_ahead_seconds{instance="b", device="cuda0"}', values: "0.1x90"}
      - {series: 'ringhold_causality_violations_total{instance="b"}', values: "0x90"}
      # 14 days after the end of the test.
      - {series: 'ringhold_certificate_expiry_timestamp_seconds{instance="b"}', values: "1215000x90"}
      # Spans are dropped for five minutes.
      - {series: 'ringhold_trace_spans_dropped_total{instance="b"}', values: "0+10x5 50x85"}
      - {series: 'ringhold_dead_letters_total{instance="b"}', values: "5x90"}
      - {series: 'ringhold_dead_letter_quota_ratio{instance="b", device="cpu0"}', values: "0.8x90"}
      # Damage that was found long ago is repaired within four minutes.
      - {series: 'ringhold_scrub_unrepaired{instance="b"}', values: "1x3 0x87"}
      - {series: 'ringhold_scrub_damage_total{instance="b"}', values: "1x90"}
      - {series: 'ringhold_scrub_age_seconds{instance="b"}', values: "167400+60x90"}
      - {series: 'ringhold_consumer_lag_seconds{instance="b", actor_type="plane", consumer="pager"}', values: "300x90"}
      # One burst of events fills the quota.
      - {series: 'ringhold_event_quota_ratio{instance="b"}', values: "0.8x10 1.1 0.8x80"}
      - {series: 'ringhold_events_discarded_total{instance="b"}', values: "0+10x90"}
    promql_expr_test:
      - expr: count by (alertname) (count_over_time(ALERTS{alertstate="firing"}[90m]))
        eval_time: 90m
        exp_samples: []
      - expr: job_instance_device:ringhold_message_wait_seconds:p99_5m{device="cpu1"}
        eval_time: 90m
        exp_samples:
          - {labels: 'job_instance_device:ringhold_message_wait_seconds:p99_5m{instance="b", device="cpu1"}', value: 0}

  - name: a node that is down is missed whatever its job is called, and other programs are not
    interval: 1m
    input_series:
      - {series: 'up{job="shop", instance="was a node"}', values: "1x5 0x30"}
      - {series: 'ringhold_build_info{job="shop", instance="was a node"}', values: "1x5"}
      - {series: 'up{job="demo", instance="on Kubernetes", app_kubernetes_io_name="ringhold"}', values: "0x35"}
      - {series: 'up{job="shop", instance="a database"}', values: "0x35"}
    promql_expr_test:
      - expr: group by (instance) (last_over_time(ALERTS{alertname="RingholdNodeDown", alertstate="firing"}[30m]))
        eval_time: 30m
        exp_samples:
          - {labels: '{instance="was a node"}', value: 1}
          - {labels: '{instance="on Kubernetes"}', value: 1}

  - name: a consumer that lags on several nodes has one alert, with its largest lag
    interval: 1m
    input_series:
      - {series: 'ringhold_consumer_lag_seconds{instance="a", tenant="shop", actor_type="plane", consumer="pager"}', values: "400"}
      - {series: 'ringhold_consumer_lag_seconds{instance="b", tenant="shop", actor_type="plane", consumer="pager"}', values: "600"}
      - {series: 'ringhold_consumer_lag_seconds{instance="b", tenant="lab", actor_type="plane", consumer="pager"}', values: "0"}
    alert_rule_test:
      - alertname: RingholdConsumerLags
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: warning, tenant: shop, actor_type: plane, consumer: pager}
            exp_annotations:
              summary: "The consumer pager of plane lags by 10m 0s"
              description: "It is stopped, stuck or too slow. `ringhold events list` shows its unacknowledged events."
              runbook: docs/runbooks/consumer-lags.md

  # Scrapes and evaluations seldom meet: `increase` then extrapolates.
  - name: one pause of a clock is no alert
    interval: 45s
    input_series:
      - {series: 'ringhold_clock_pauses_total{instance="b", device="cuda0"}', values: "0x10 1x110"}
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertstate="firing"}[90m])
        eval_time: 90m
        exp_samples: []

  - name: a backup is overdue if there has never been one, or none for an interval and a half
    interval: 1m
    input_series:
      - {series: 'ringhold_backup_last_success_timestamp_seconds{job="stopped", instance="a"}', values: "60x150"}
      - {series: 'ringhold_backup_interval_seconds{job="stopped", instance="a"}', values: "3600x150"}
      # In a test, time begins at 0: a short interval stands in for the years since the Unix epoch.
      - {series: 'ringhold_backup_last_success_timestamp_seconds{job="never", instance="a"}', values: "0x150"}
      - {series: 'ringhold_backup_interval_seconds{job="never", instance="a"}', values: "1x150"}
      # Each backup takes 50 minutes, and one node is cut off and learns of none.
      - {series: 'ringhold_backup_last_success_timestamp_seconds{job="slow", instance="a"}', values: "0x49 1x59 3600x40"}
      - {series: 'ringhold_backup_last_success_timestamp_seconds{job="slow", instance="b"}', values: "0x150"}
      - {series: 'ringhold_backup_interval_seconds{job="slow", instance="a"}', values: "3600x150"}
    promql_expr_test:
      - expr: min by (job) (min_over_time(timestamp(ALERTS{alertname="RingholdBackupOverdue", alertstate="firing"})[150m:1m])) / 60
        eval_time: 150m
        exp_samples:
          - {labels: '{job="stopped"}', value: 122}
          - {labels: '{job="never"}', value: 31}
