# Alert rules for weir, as an embedded broker or a gateway. docs/monitoring.md has the setup.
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
          description: >-
            Read the scrape error on Prometheus' targets page, then weir's log. 401 or 403 means that the token lacks a
            role in `auth.metrics-roles`.
      - alert: WeirNotReady
        expr: weir_ready == 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} is not ready"
          description: >-
            `GET /weir/v1/ready` gives the reason, such as a cluster that a gateway cannot reach.
            docs/pulsar-gateway-reference.md lists the reasons and their remedies.
      - alert: WeirStoreFailing
        expr: weir_store_failing == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} cannot write to its data directory"
          description: >-
            Free disk space or repair the disk. weir resumes by itself.
      - alert: WeirDiskAlmostFull
        expr: weir_disk_available_bytes / weir_disk_size_bytes < 0.1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has less than 10% of its disk available"
          description: >-
            Find the largest topics on the dashboard. Delete unused subscriptions, shorten retention, offload ledgers,
            or enlarge the disk.
      - alert: WeirConnectionsRefused
        expr: rate(weir_pulsar_connections_refused_total[5m]) + rate(weir_rocketmq_connections_refused_total[5m]) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is at its connection limit"
          description: >-
            Look for a client that leaks connections, or raise `limits.connections`.

  - name: weir-security
    rules:
      - alert: WeirTableUnusable
        expr: weir_table_unusable == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "The table {{ $labels.table }} has expired or is missing on {{ $labels.instance }}"
          description: >-
            The subscriptions that read the table are paused. Repair the job that exports it, and put it again.
      - alert: WeirConfigReloadFailing
        expr: weir_config_reload_failing == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has refused its changed configuration file"
          description: >-
            The previous configuration still applies, and a restart may fail. weir's log names the error. Correct the
            file, and send SIGHUP again.
      - alert: WeirCertificateExpiring
        expr: weir_certificate_expiry_timestamp_seconds - time() < 14 * 86400 >= 2 * 86400
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "A certificate in {{ $labels.key }} of {{ $labels.instance }} expires within 14 days"
          description: >-
            Renew the certificate in the file that this key names. For a chain, the earliest expiry counts. For a file
            of authorities, the latest does, so an old one can stay during a rotation.
      - alert: WeirCertificateExpiryImminent
        expr: weir_certificate_expiry_timestamp_seconds - time() < 2 * 86400
        labels:
          severity: critical
        annotations:
          summary: "A certificate in {{ $labels.key }} of {{ $labels.instance }} has expired or expires within two days"
          description: >-
            Renew the certificate in the file that this key names. TLS handshakes fail once it has expired.
      # Requests without credentials are normal: some clients send theirs only after a refusal.
      - alert: WeirAuthenticationFailing
        expr: rate(weir_authentication_failures_total{reason=~"invalid|unacceptable"}[5m]) > 0.1
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} keeps refusing {{ $labels.reason }} credentials"
          description: >-
            More than six credentials a minute are refused. weir's log has the reason, after `authentication failed`.
            Look for expired tokens, a changed key or a wrong audience. Requests without credentials do not count.
      - alert: WeirAuthenticationLimited
        expr: rate(weir_authentication_failures_total{reason="limited"}[5m]) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} limits an address that presents wrong credentials"
          description: >-
            An address exceeds `auth.failures-per-minute`. Find it in weir's log, and correct or block the client.
      - alert: WeirAuthenticationUnavailable
        expr: rate(weir_authentication_failures_total{reason="unavailable"}[5m]) > 0
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} cannot verify credentials"
          description: >-
            Valid tokens may be refused. Check that weir can reach the issuers in `auth.oidc-issuers`, and trusts their
            certificates.

  - name: weir-extensions
    rules:
      - alert: WeirSubscriptionPaused
        expr: weir_subscription_paused == 1
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "Delivery to {{ $labels.subscription }} on {{ $labels.topic }} is paused"
          description: >-
            The backlog is retained. `weir subscription list TOPIC` gives the reason and names any waiting message, on any
            instance. Register the missing class, roll back the failing one, or empty a full quarantine. If a reader
            waits at a message, fix the filter or change the binding, seek past the message, or bind with
            `--on-failure discard` or `deliver`. docs/troubleshooting.md explains the reasons.
      - alert: WeirRecoveryStalled
        expr: weir_recoveries_stalled > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A recovery on {{ $labels.instance }} does not advance"
          description: >-
            `weir gateway status` and `weir subscription list TOPIC` show it. Start the subscription's consumers, and check
            the cluster's admin API. A full rewind ends the recovery.
      - alert: WeirRocketmqPullsBlocked
        expr: weir_rocketmq_unfiltered_pulls > 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "RocketMQ consumers of {{ $labels.instance }} have no usable filter"
          description: >-
            `weir extension list` shows missing classes. Register the class, or remove the binding.
      - alert: WeirFilterFailing
        expr: rate(weir_step_failures_total[5m]) / rate(weir_step_evaluations_total[5m]) > 0.01
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.class }} fails on more than 1% of the messages of {{ $labels.topic }} for {{ $labels.subscription }}{{ $labels.consumer_group }}"
          description: >-
            `weir extension logs CLASS` has the reasons, with the topic and the subscription. For a RocketMQ group's own
            class, use `weir extension show CLASS --scope TOPIC@GROUP`. Fix the expression, the filter or the producer, or
            roll back. With the policy `discard`, these messages are being dropped.
      - alert: WeirMessagesSkipped
        expr: increase(weir_skipped_messages_total[30m]) > 0
        labels:
          severity: warning
        annotations:
          summary: "Consumers on {{ $labels.instance }} have skipped messages that their filter failed on"
          description: >-
            A non-durable subscription has no quarantine. It skips such messages on a non-persistent topic, under the
            policy `discard`, or if their chunks are missing. weir's log names the topic and the position. Fix the filter
            or the producer.
      # weir compares each step with its own past, which takes the volume and bursts of its topic into account.
      - alert: WeirFilterRejectsEverything
        expr: weir_filter_stopped_accepting == 1
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.class }} used to accept messages of {{ $labels.topic }}, and now rejects all"
          description: >-
            Rejected messages are acknowledged. First copy the rewind command that `weir subscription list TOPIC`
            prints, because a correction ends the report. Check with `weir message peek TOPIC` whether a producer has
            changed a field, and correct the filter. Then rewind, before retention deletes the messages.
      - alert: WeirFilterPathMissing
        expr: weir_filter_path_missing == 1
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.class }} reads {{ $labels.path }}, which the latest schema of {{ $labels.topic }} lacks"
          description: >-
            New messages lack the field, so they fail or get the wrong verdict. If a producer has renamed it, correct the
            filter or give the field an alias. Then rewind to get any messages that were rejected.
      - alert: WeirRedactionRuleUnmatched
        expr: max without (subscription) (weir_redaction_rule_stopped_matching) == 1
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: "The rule for {{ $labels.rule }} in {{ $labels.required }} no longer matches on {{ $labels.topic }}"
          description: >-
            If a producer has renamed the field, it may be delivered under its new name. Check with `weir message peek
            TOPIC --as ROLE`, and correct the rule. Under an allow list, the field is hidden instead: allow the new
            name, and rewind if consumers need it.
      - alert: WeirTableUnmatched
        expr: weir_table_stopped_matching == 1
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: "Lookups for {{ $labels.topic }} no longer find rows in the table {{ $labels.table }}"
          description: >-
            Lookups have stopped finding rows, so an opt-out list lets everyone through. Compare the key in `weir
            message why` with the table, and correct the producer or the export.
      - alert: WeirFilterHung
        expr: weir_filter_threads_blocked > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A hung extension blocks filter threads of {{ $labels.instance }}"
          description: >-
            Find the class with late calls on the dashboard, and replace it. Only a restart frees a thread whose native
            call never returns.
      - alert: WeirExtensionRolledBack
        expr: increase(weir_extension_rollbacks_total[30m]) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has rolled back an extension"
          description: >-
            The console's overview names the class and the reason. Replay and shadow the fix before you activate it, as
            docs/changes.md describes.
      - alert: WeirPluginFileInactive
        expr: weir_plugin_files_inactive > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "A file in the plugin directory of {{ $labels.instance }} is not active"
          description: >-
            `weir extension list` gives the reason. Replace or remove the file.
      - alert: WeirListingsFailing
        expr: rate(weir_listings_failed_total[5m]) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Topic listings fail on {{ $labels.instance }}"
          description: >-
            Pattern consumers may miss new topics. Reproduce the failure with `weir listing try`, and read the lister's
            log.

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
          description: >-
            Check the subscription's consumers with `weir topic stats TOPIC`. Start or add consumers, or delete the
            subscription if it is unused. The rule skips subscriptions that hold delayed messages, but after a restart
            only once a consumer has connected.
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
          description: >-
            Add consumers. If they are idle, check the filter's latency on the dashboard.
      - alert: WeirMessagesQuarantined
        expr: weir_subscription_quarantined_messages > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.subscription }} on {{ $labels.topic }} has messages in quarantine"
          description: >-
            Release or drop the messages with `weir quarantine`, as docs/failures.md describes. Until then, their
            ledgers and all later ones are retained.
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
          description: >-
            Check the group with `weir rocketmq topics`, and add consumers before `rocketmq.retention-time` deletes the
            messages.
      - alert: WeirOffloadFailing
        expr: increase(weir_offload_failures_total[20m]) > 0
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} keeps failing to offload ledgers"
          description: >-
            weir's log has the object store's error. Check its address and credentials. The ledgers stay on disk.
      - alert: WeirMeasurementFailing
        expr: weir_measurement_age_seconds > 900 or weir_topics_unreadable > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The backlog metrics of {{ $labels.instance }} are stale or incomplete"
          description: >-
            Backlog alerts may not fire. Look for `cannot measure` in weir's log, and check the disk.

  - name: weir-gateway
    rules:
      - alert: WeirGatewayQuarantining
        expr: increase(weir_gateway_quarantined_messages_total[30m]) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has moved messages to a dead-letter topic"
          description: >-
            `weir gateway status` names the subscription. Fix the filter, and then release or drop the messages with
            `weir quarantine`, as docs/failures.md describes.
      - alert: WeirGatewayStateFailing
        expr: weir_gateway_state_failing == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} cannot read or apply the shared state"
          description: >-
            Instances may filter differently. `weir gateway status` has the error, and docs/shared-state.md the
            remedies.
      - alert: WeirGatewayInstanceUnreachable
        expr: max without (instance, pod) (weir_gateway_unreachable_instances) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "An unreachable instance makes every change fail"
          description: >-
            `weir gateway status` names it. If it has stopped for good, run `weir gateway forget NAME`. Otherwise it
            may still filter with outdated bindings, so restore its access to the shared state.
