# Alert rules for weir, as an embedded broker or a gateway. docs/guides/monitoring.md says what to do for each alert.
# Rules on Pulsar's and RocketMQ's metric names also need a metric of weir, so that they ignore other brokers.
groups:
  - name: weir
    rules:
      - alert: WeirDown
        expr: up{job=~".*weir.*"} == 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "Prometheus cannot scrape {{ $labels.instance }}"
      - alert: WeirNotReady
        expr: weir_ready == 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} is not ready"
      - alert: WeirStoreFailing
        expr: weir_store_failing == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} cannot write to its data directory"
      - alert: WeirDiskAlmostFull
        expr: weir_disk_available_bytes / weir_disk_size_bytes < 0.1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has less than 10% of its disk available"
      - alert: WeirConnectionsRefused
        expr: rate(weir_pulsar_connections_refused_total[5m]) + rate(weir_rocketmq_connections_refused_total[5m]) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is at its connection limit"

  - name: weir-security
    rules:
      - alert: WeirTableUnusable
        expr: weir_table_unusable == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "The table {{ $labels.table }} has expired or is missing on {{ $labels.instance }}"
      - alert: WeirConfigReloadFailing
        expr: weir_config_reload_failing == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has refused its changed configuration file"
      - alert: WeirCertificateExpiring
        expr: weir_certificate_expiry_timestamp_seconds - time() < 14 * 86400 >= 2 * 86400
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "A certificate in {{ $labels.key }} of {{ $labels.instance }} expires within 14 days"
      - alert: WeirCertificateExpiryImminent
        expr: weir_certificate_expiry_timestamp_seconds - time() < 2 * 86400
        labels:
          severity: critical
        annotations:
          summary: "A certificate in {{ $labels.key }} of {{ $labels.instance }} has expired or expires within two days"
      # Requests without credentials are normal: some clients send theirs only after a refusal.
      - alert: WeirAuthenticationFailing
        expr: rate(weir_authentication_failures_total{reason=~"invalid|unacceptable"}[5m]) > 0.1
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} keeps refusing {{ $labels.reason }} credentials"
      - alert: WeirAuthenticationLimited
        expr: rate(weir_authentication_failures_total{reason="limited"}[5m]) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} limits an address that presents wrong credentials"
      - alert: WeirAuthenticationUnavailable
        expr: rate(weir_authentication_failures_total{reason="unavailable"}[5m]) > 0
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} cannot verify credentials"

  - name: weir-extensions
    rules:
      - alert: WeirSubscriptionPaused
        expr: weir_subscription_paused == 1
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "Delivery to {{ $labels.subscription }} on {{ $labels.topic }} is paused"
      - alert: WeirRocketmqPullsBlocked
        expr: weir_rocketmq_unfiltered_pulls > 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "RocketMQ consumers of {{ $labels.instance }} have no usable filter"
      - alert: WeirFilterFailing
        expr: |
          sum without (version, outcome) (rate(weir_extension_messages_total{outcome="broke"}[5m]))
            / sum without (version, outcome) (rate(weir_extension_messages_total[5m])) > 0.01
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.class }} fails on more than 1% of messages"
      # weir compares each step with its own past, which takes the volume and bursts of its topic into account.
      - alert: WeirFilterRejectsEverything
        expr: weir_filter_stopped_accepting == 1
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.class }} used to accept messages of {{ $labels.topic }}, and now rejects all"
      - alert: WeirRedactionRuleUnmatched
        expr: max without (subscription) (weir_redaction_rule_stopped_matching) == 1
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: "The rule for {{ $labels.rule }} in {{ $labels.required }} no longer matches on {{ $labels.topic }}"
      - alert: WeirTableUnmatched
        expr: weir_table_stopped_matching == 1
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: "Lookups for {{ $labels.topic }} no longer find rows in the table {{ $labels.table }}"
      - alert: WeirFilterHung
        expr: weir_filter_threads_blocked > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A hung extension blocks filter threads of {{ $labels.instance }}"
      - alert: WeirExtensionRolledBack
        expr: increase(weir_extension_rollbacks_total[30m]) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has rolled back an extension"
      - alert: WeirPluginFileInactive
        expr: weir_plugin_files_inactive > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "A file in the plugin directory of {{ $labels.instance }} is not active"
      - alert: WeirListingsFailing
        expr: rate(weir_listings_failed_total[5m]) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Topic listings fail on {{ $labels.instance }}"

  - name: weir-embedded
    rules:
      - alert: WeirBacklogOld
        expr: |
          weir_subscription_backlog_age_seconds > 3600
            and pulsar_subscription_back_log_no_delayed == pulsar_subscription_back_log
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.subscription }} on {{ $labels.topic }} has a message that is over an hour old"
      - alert: WeirBacklogGrowing
        expr: |
          pulsar_subscription_back_log_no_delayed > 10000
            and deriv(pulsar_subscription_back_log_no_delayed[15m]) > 0
            and on (job, instance) weir_build_info
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "The backlog of {{ $labels.subscription }} on {{ $labels.topic }} is over 10,000 and growing"
      - alert: WeirMessagesQuarantined
        expr: weir_subscription_quarantined_messages > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.subscription }} on {{ $labels.topic }} has messages in quarantine"
      - alert: WeirRocketmqLagGrowing
        expr: |
          rocketmq_consumer_lag_messages{topic!="SCHEDULE_TOPIC_XXXX"} > 10000
            and deriv(rocketmq_consumer_lag_messages[15m]) > 0
            and on (job, instance) weir_build_info
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "The lag of {{ $labels.consumer_group }} on {{ $labels.topic }} is over 10,000 and growing"
      - alert: WeirOffloadFailing
        expr: increase(weir_offload_failures_total[20m]) > 0
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} keeps failing to offload ledgers"
      - alert: WeirMeasurementFailing
        expr: weir_measurement_age_seconds > 900 or weir_topics_unreadable > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The backlog metrics of {{ $labels.instance }} are stale or incomplete"

  - name: weir-gateway
    rules:
      - alert: WeirGatewayQuarantining
        expr: increase(weir_gateway_quarantined_messages_total[30m]) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has moved messages to a dead-letter topic"
      - alert: WeirGatewayStateFailing
        expr: weir_gateway_state_failing == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} cannot read or apply the shared state"
