# Unit tests for `promtool test rules`. Each alert must fire for the instance `bad`, and not for `good`.
rule_files:
  - ../../conf/prometheus/alerts.yml
tests:
  - interval: 1m
    input_series:
      - series: 'up{job="weir",instance="bad"}'
        values: 0+0x60
      - series: 'up{job="weir",instance="good"}'
        values: 1+0x60
      - series: 'up{job="other",instance="broker"}'
        values: 0+0x60
    alert_rule_test:
      - alertname: WeirDown
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: critical, job: weir, instance: bad}
            exp_annotations:
              summary: "Prometheus cannot scrape bad"
              description: >-
                Read the scrape error on Prometheus' targets page, then weir's log. 401 or 403 means that the token
                lacks a role in `auth.metrics-roles`.

  - interval: 1m
    input_series:
      - series: 'weir_ready{job="weir",instance="bad"}'
        values: 0+0x60
      - series: 'weir_ready{job="weir",instance="good"}'
        values: 1+0x60
    alert_rule_test:
      - alertname: WeirNotReady
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: critical, job: weir, instance: bad}
            exp_annotations:
              summary: "bad is not ready"
              description: >-
                `GET /weir/v1/ready` gives the reason, such as a cluster that a gateway cannot reach.
                docs/pulsar-gateway-reference.md lists the reasons and their remedies.

  - interval: 1m
    input_series:
      - series: 'weir_store_failing{job="weir",instance="bad"}'
        values: 1+0x60
      - series: 'weir_store_failing{job="weir",instance="good"}'
        values: 0+0x60
    alert_rule_test:
      - alertname: WeirStoreFailing
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: critical, job: weir, instance: bad}
            exp_annotations:
              summary: "bad cannot write to its data directory"
              description: >-
                Free disk space or repair the disk. weir resumes by itself.

  - interval: 1m
    input_series:
      - series: 'weir_disk_available_bytes{job="weir",instance="bad"}'
        values: 9+0x60
      - series: 'weir_disk_available_bytes{job="weir",instance="good"}'
        values: 11+0x60
      - series: 'weir_disk_size_bytes{job="weir",instance="bad"}'
        values: 100+0x60
      - series: 'weir_disk_size_bytes{job="weir",instance="good"}'
        values: 100+0x60
    alert_rule_test:
      - alertname: WeirDiskAlmostFull
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: warning, job: weir, instance: bad}
            exp_annotations:
              summary: "bad has less than 10% of its disk available"
              description: >-
                Find the largest topics on the dashboard. Delete unused subscriptions, shorten retention, offload
                ledgers, or enlarge the disk.

  - interval: 1m
    input_series:
      - series: 'weir_rocketmq_connections_refused_total{job="weir",instance="bad"}'
        values: 0+1x60
      - series: 'weir_rocketmq_connections_refused_total{job="weir",instance="good"}'
        values: 5+0x60
      - series: 'weir_pulsar_connections_refused_total{job="weir",instance="bad"}'
        values: 0+0x60
      - series: 'weir_pulsar_connections_refused_total{job="weir",instance="good"}'
        values: 0+0x60
    alert_rule_test:
      - alertname: WeirConnectionsRefused
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: warning, job: weir, instance: bad}
            exp_annotations:
              summary: "bad is at its connection limit"
              description: >-
                Look for a client that leaks connections, or raise `limits.connections`.

  - interval: 1m
    input_series:
      - series: 'weir_subscription_paused{job="weir",instance="bad",topic="orders",subscription="billing"}'
        values: 1+0x60
      - series: 'weir_subscription_paused{job="weir",instance="good",topic="orders",subscription="billing"}'
        values: 0+0x60
    alert_rule_test:
      - alertname: WeirSubscriptionPaused
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: critical, job: weir, instance: bad, topic: orders, subscription: billing}
            exp_annotations:
              summary: "Delivery to billing on orders is paused"
              description: >-
                The backlog is retained. `weir subscription list TOPIC` gives the reason and names any waiting message, on any
                instance. Register the missing class, roll back the failing one, or empty a full quarantine. If a reader
                waits at a message, fix the filter or change the binding, seek past the message, or bind with
                `--on-failure discard` or `deliver`. docs/troubleshooting.md explains the reasons.

  - interval: 1m
    input_series:
      - series: 'weir_recoveries_stalled{job="weir",instance="bad"}'
        values: 1+0x60
      - series: 'weir_recoveries_stalled{job="weir",instance="good"}'
        values: 0+0x60
    alert_rule_test:
      - alertname: WeirRecoveryStalled
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: warning, job: weir, instance: bad}
            exp_annotations:
              summary: "A recovery on bad does not advance"
              description: >-
                `weir gateway status` and `weir subscription list TOPIC` show it. Start the subscription's consumers, and check
                the cluster's admin API. A full rewind ends the recovery.

  - interval: 1m
    input_series:
      - series: 'weir_rocketmq_unfiltered_pulls{job="weir",instance="bad"}'
        values: 1+0x60
      - series: 'weir_rocketmq_unfiltered_pulls{job="weir",instance="good"}'
        values: 0+0x60
    alert_rule_test:
      - alertname: WeirRocketmqPullsBlocked
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: critical, job: weir, instance: bad}
            exp_annotations:
              summary: "RocketMQ consumers of bad have no usable filter"
              description: >-
                `weir extension list` shows missing classes. Register the class, or remove the binding.

  - interval: 1m
    input_series:
      - series: 'weir_step_failures_total{job="weir",class="weir.Cel",topic="orders",subscription="bad"}'
        values: 0+2x60
      - series: 'weir_step_failures_total{job="weir",class="weir.Cel",topic="orders",subscription="good"}'
        values: 0+2x60
      - series: 'weir_step_evaluations_total{job="weir",class="weir.Cel",topic="orders",subscription="bad"}'
        values: 0+100x60
      - series: 'weir_step_evaluations_total{job="weir",class="weir.Cel",topic="orders",subscription="good"}'
        values: 0+30000x60
    alert_rule_test:
      - alertname: WeirFilterFailing
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: warning, job: weir, class: weir.Cel, topic: orders, subscription: bad}
            exp_annotations:
              summary: "weir.Cel fails on more than 1% of the messages of orders for bad"
              description: >-
                `weir extension logs CLASS` has the reasons, with the topic and the subscription. For a RocketMQ group's own
                class, use `weir extension show CLASS --scope TOPIC@GROUP`. Fix the expression, the filter or the producer, or
                roll back. With the policy `discard`, these messages are being dropped.

  - interval: 1m
    input_series:
      - series: 'weir_filter_threads_blocked{job="weir",instance="bad"}'
        values: 1+0x60
      - series: 'weir_filter_threads_blocked{job="weir",instance="good"}'
        values: 0+0x60
    alert_rule_test:
      - alertname: WeirFilterHung
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: warning, job: weir, instance: bad}
            exp_annotations:
              summary: "A hung extension blocks filter threads of bad"
              description: >-
                Find the class with late calls on the dashboard, and replace it. Only a restart frees a thread whose
                native call never returns.

  - interval: 1m
    input_series:
      - series: 'weir_extension_rollbacks_total{job="weir",instance="bad"}'
        values: 0+1x60
      - series: 'weir_extension_rollbacks_total{job="weir",instance="good"}'
        values: 5+0x60
    alert_rule_test:
      - alertname: WeirExtensionRolledBack
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: warning, job: weir, instance: bad}
            exp_annotations:
              summary: "bad has rolled back an extension"
              description: >-
                The console's overview names the class and the reason. Replay and shadow the fix before you activate it,
                as docs/changes.md describes.

  - interval: 1m
    input_series:
      - series: 'weir_plugin_files_inactive{job="weir",instance="bad"}'
        values: 1+0x60
      - series: 'weir_plugin_files_inactive{job="weir",instance="good"}'
        values: 0+0x60
    alert_rule_test:
      - alertname: WeirPluginFileInactive
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: warning, job: weir, instance: bad}
            exp_annotations:
              summary: "A file in the plugin directory of bad is not active"
              description: >-
                `weir extension list` gives the reason. Replace or remove the file.

  - interval: 1m
    input_series:
      - series: 'weir_listings_failed_total{job="weir",instance="bad"}'
        values: 0+1x60
      - series: 'weir_listings_failed_total{job="weir",instance="good"}'
        values: 5+0x60
    alert_rule_test:
      - alertname: WeirListingsFailing
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: warning, job: weir, instance: bad}
            exp_annotations:
              summary: "Topic listings fail on bad"
              description: >-
                Pattern consumers may miss new topics. Reproduce the failure with `weir listing try`, and read the
                lister's log.

  - interval: 1m
    input_series:
      - series: 'weir_subscription_backlog_age_seconds{job="weir",instance="bad",topic="orders",subscription="billing"}'
        values: 3600+60x60
      - series: 'weir_subscription_backlog_age_seconds{job="weir",instance="good",topic="orders",subscription="billing"}'
        values: 3600+60x60
      - series: 'pulsar_subscription_back_log_no_delayed{job="weir",instance="bad",topic="orders",subscription="billing"}'
        values: 5+0x60
      - series: 'pulsar_subscription_back_log_no_delayed{job="weir",instance="good",topic="orders",subscription="billing"}'
        values: 4+0x60
      - series: 'pulsar_subscription_back_log{job="weir",instance="bad",topic="orders",subscription="billing"}'
        values: 5+0x60
      - series: 'pulsar_subscription_back_log{job="weir",instance="good",topic="orders",subscription="billing"}'
        values: 5+0x60
    alert_rule_test:
      - alertname: WeirBacklogOld
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: warning, job: weir, instance: bad, topic: orders, subscription: billing}
            exp_annotations:
              summary: "billing on orders has a message that is over an hour old"
              description: >-
                Check the subscription's consumers with `weir topic stats TOPIC`. Start or add consumers, or delete the
                subscription if it is unused. The rule skips subscriptions that hold delayed messages, but after a
                restart only once a consumer has connected.

  - interval: 1m
    input_series:
      - series: 'pulsar_subscription_back_log_no_delayed{job="weir",instance="bad",topic="orders",subscription="billing"}'
        values: 20000+10x60
      - series: 'pulsar_subscription_back_log_no_delayed{job="weir",instance="good",topic="orders",subscription="billing"}'
        values: 20000-10x60
      - series: 'weir_build_info{job="weir",instance="bad"}'
        values: 1+0x60
      - series: 'weir_build_info{job="weir",instance="good"}'
        values: 1+0x60
      - series: 'pulsar_subscription_back_log_no_delayed{job="other",instance="broker",topic="orders",subscription="billing"}'
        values: 20000+10x60
    alert_rule_test:
      - alertname: WeirBacklogGrowing
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: warning, job: weir, instance: bad, topic: orders, subscription: billing}
            exp_annotations:
              summary: "The backlog of billing on orders is over 10,000 and growing"
              description: >-
                Add consumers. If they are idle, check the filter's latency on the dashboard.

  - interval: 1m
    input_series:
      - series: 'weir_subscription_quarantined_messages{job="weir",instance="bad",topic="orders",subscription="billing"}'
        values: 1+0x60
      - series: 'weir_subscription_quarantined_messages{job="weir",instance="good",topic="orders",subscription="billing"}'
        values: 0+0x60
    alert_rule_test:
      - alertname: WeirMessagesQuarantined
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: warning, job: weir, instance: bad, topic: orders, subscription: billing}
            exp_annotations:
              summary: "billing on orders has messages in quarantine"
              description: >-
                Release or drop the messages with `weir quarantine`, as docs/failures.md describes. Until then, their
                ledgers and all later ones are retained.

  - interval: 1m
    input_series:
      - series: 'rocketmq_consumer_lag_messages{job="weir",instance="bad",topic="orders",consumer_group="billing"}'
        values: 20000+10x60
      - series: 'rocketmq_consumer_lag_messages{job="weir",instance="good",topic="orders",consumer_group="billing"}'
        values: 20000-10x60
      - series: 'weir_build_info{job="weir",instance="bad"}'
        values: 1+0x60
      - series: 'weir_build_info{job="weir",instance="good"}'
        values: 1+0x60
      - series: 'rocketmq_consumer_lag_messages{job="other",instance="broker",topic="orders",consumer_group="billing"}'
        values: 20000+10x60
    alert_rule_test:
      - alertname: WeirRocketmqLagGrowing
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: warning, job: weir, instance: bad, topic: orders, consumer_group: billing}
            exp_annotations:
              summary: "The lag of billing on orders is over 10,000 and growing"
              description: >-
                Check the group with `weir rocketmq topics`, and add consumers before `rocketmq.retention-time` deletes
                the messages.

  - interval: 1m
    input_series:
      - series: 'weir_offload_failures_total{job="weir",instance="bad"}'
        values: 0+1x60
      - series: 'weir_offload_failures_total{job="weir",instance="good"}'
        values: 5+0x60
    alert_rule_test:
      - alertname: WeirOffloadFailing
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: warning, job: weir, instance: bad}
            exp_annotations:
              summary: "bad keeps failing to offload ledgers"
              description: >-
                weir's log has the object store's error. Check its address and credentials. The ledgers stay on disk.

  - interval: 1m
    input_series:
      - series: 'weir_measurement_age_seconds{job="weir",instance="bad"}'
        values: 0+60x60
      - series: 'weir_measurement_age_seconds{job="weir",instance="good"}'
        values: 30+0x60
    alert_rule_test:
      - alertname: WeirMeasurementFailing
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: warning, job: weir, instance: bad}
            exp_annotations:
              summary: "The backlog metrics of bad are stale or incomplete"
              description: >-
                Backlog alerts may not fire. Look for `cannot measure` in weir's log, and check the disk.

  - interval: 1m
    input_series:
      - series: 'weir_gateway_quarantined_messages_total{job="weir",instance="bad"}'
        values: 0+1x60
      - series: 'weir_gateway_quarantined_messages_total{job="weir",instance="good"}'
        values: 5+0x60
    alert_rule_test:
      - alertname: WeirGatewayQuarantining
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: warning, job: weir, instance: bad}
            exp_annotations:
              summary: "bad has moved messages to a dead-letter topic"
              description: >-
                `weir gateway status` names the subscription. Fix the filter, and then release or drop the messages with
                `weir quarantine`, as docs/failures.md describes.

  - interval: 1m
    input_series:
      - series: 'weir_skipped_messages_total{job="weir",instance="bad"}'
        values: 0x40 1x20
      - series: 'weir_skipped_messages_total{job="weir",instance="good"}'
        values: 5+0x60
    alert_rule_test:
      - alertname: WeirMessagesSkipped
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: warning, job: weir, instance: bad}
            exp_annotations:
              summary: "Consumers on bad have skipped messages that their filter failed on"
              description: >-
                A non-durable subscription has no quarantine. It skips such messages on a non-persistent topic, under the
                policy `discard`, or if their chunks are missing. weir's log names the topic and the position. Fix the filter
                or the producer.

  - interval: 1m
    input_series:
      - series: 'weir_gateway_unreachable_instances{job="bad",instance="a"}'
        values: 1+0x60
      - series: 'weir_gateway_unreachable_instances{job="bad",instance="b"}'
        values: 1+0x60
      - series: 'weir_gateway_unreachable_instances{job="good",instance="restarted"}'
        values: 0x42 1x3 0x15
    alert_rule_test:
      - alertname: WeirGatewayInstanceUnreachable
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: warning, job: bad}
            exp_annotations:
              summary: "An unreachable instance makes every change fail"
              description: >-
                `weir gateway status` names it. If it has stopped for good, run `weir gateway forget NAME`. Otherwise it
                may still filter with outdated bindings, so restore its access to the shared state.

  - interval: 1m
    input_series:
      - series: 'weir_gateway_state_failing{job="weir",instance="bad"}'
        values: 1+0x60
      - series: 'weir_gateway_state_failing{job="weir",instance="good"}'
        values: 0+0x60
    alert_rule_test:
      - alertname: WeirGatewayStateFailing
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: warning, job: weir, instance: bad}
            exp_annotations:
              summary: "bad cannot read or apply the shared state"
              description: >-
                Instances may filter differently. `weir gateway status` has the error, and docs/shared-state.md the
                remedies.

  - interval: 1m
    input_series:
      - series: 'weir_certificate_expiry_timestamp_seconds{job="weir",instance="bad",key="tls.cert-file"}'
        values: 1209600+0x60
      - series: 'weir_certificate_expiry_timestamp_seconds{job="weir",instance="bad",key="tls.client-ca-file"}'
        values: 172800+0x60
      - series: 'weir_certificate_expiry_timestamp_seconds{job="weir",instance="bad",key="gateway.tls-ca-file"}'
        values: 60+0x60
      - series: 'weir_certificate_expiry_timestamp_seconds{job="weir",instance="good",key="tls.cert-file"}'
        values: 1296000+0x60
      - series: 'weir_certificate_expiry_timestamp_seconds{job="weir",instance="good",key="gateway.tls-cert-file"}'
        values: 86400+0x30 7776000+0x30
    alert_rule_test:
      - alertname: WeirCertificateExpiring
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: warning, job: weir, instance: bad, key: tls.cert-file}
            exp_annotations:
              summary: "A certificate in tls.cert-file of bad expires within 14 days"
              description: >-
                Renew the certificate in the file that this key names. For a chain, the earliest expiry counts. For a
                file of authorities, the latest does, so an old one can stay during a rotation.
      - alertname: WeirCertificateExpiryImminent
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: critical, job: weir, instance: bad, key: tls.client-ca-file}
            exp_annotations:
              summary: "A certificate in tls.client-ca-file of bad has expired or expires within two days"
              description: >-
                Renew the certificate in the file that this key names. TLS handshakes fail once it has expired.
          - exp_labels: {severity: critical, job: weir, instance: bad, key: gateway.tls-ca-file}
            exp_annotations:
              summary: "A certificate in gateway.tls-ca-file of bad has expired or expires within two days"
              description: >-
                Renew the certificate in the file that this key names. TLS handshakes fail once it has expired.

  - interval: 1m
    input_series:
      - series: 'weir_authentication_failures_total{job="weir",instance="bad",reason="invalid"}'
        values: 0+10x60
      - series: 'weir_authentication_failures_total{job="weir",instance="bad",reason="unacceptable"}'
        values: 0+10x60
      - series: 'weir_authentication_failures_total{job="weir",instance="bad",reason="limited"}'
        values: 0+1x60
      - series: 'weir_authentication_failures_total{job="weir",instance="bad",reason="unavailable"}'
        values: 0+1x60
      - series: 'weir_authentication_failures_total{job="weir",instance="good",reason="missing"}'
        values: 0+100x60
      - series: 'weir_authentication_failures_total{job="weir",instance="good",reason="invalid"}'
        values: 0+1x60
      - series: 'weir_authentication_failures_total{job="weir",instance="good",reason="limited"}'
        values: 5+0x60
      - series: 'weir_authentication_failures_total{job="weir",instance="good",reason="unavailable"}'
        values: 0+0x41 3+0x18
    alert_rule_test:
      - alertname: WeirAuthenticationFailing
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: warning, job: weir, instance: bad, reason: invalid}
            exp_annotations:
              summary: "bad keeps refusing invalid credentials"
              description: >-
                More than six credentials a minute are refused. weir's log has the reason, after `authentication
                failed`. Look for expired tokens, a changed key or a wrong audience. Requests without credentials do not
                count.
          - exp_labels: {severity: warning, job: weir, instance: bad, reason: unacceptable}
            exp_annotations:
              summary: "bad keeps refusing unacceptable credentials"
              description: >-
                More than six credentials a minute are refused. weir's log has the reason, after `authentication
                failed`. Look for expired tokens, a changed key or a wrong audience. Requests without credentials do not
                count.
      - alertname: WeirAuthenticationLimited
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: warning, job: weir, instance: bad, reason: limited}
            exp_annotations:
              summary: "bad limits an address that presents wrong credentials"
              description: >-
                An address exceeds `auth.failures-per-minute`. Find it in weir's log, and correct or block the client.
      - alertname: WeirAuthenticationUnavailable
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: critical, job: weir, instance: bad, reason: unavailable}
            exp_annotations:
              summary: "bad cannot verify credentials"
              description: >-
                Valid tokens may be refused. Check that weir can reach the issuers in `auth.oidc-issuers`, and trusts
                their certificates.

  - interval: 1m
    input_series:
      - series: 'weir_table_unusable{job="weir",instance="bad",table="plans"}'
        values: 0+0x40 1+0x20
      - series: 'weir_table_unusable{job="weir",instance="good",table="plans"}'
        values: 0+0x60
    alert_rule_test:
      - alertname: WeirTableUnusable
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: critical, job: weir, instance: bad, table: plans}
            exp_annotations:
              summary: "The table plans has expired or is missing on bad"
              description: >-
                The subscriptions that read the table are paused. Repair the job that exports it, and put it again.

  - interval: 1m
    input_series:
      - series: 'weir_config_reload_failing{job="weir",instance="bad"}'
        values: 1+0x60
      - series: 'weir_config_reload_failing{job="weir",instance="good"}'
        values: 1+0x10 0+0x50
    alert_rule_test:
      - alertname: WeirConfigReloadFailing
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: warning, job: weir, instance: bad}
            exp_annotations:
              summary: "bad has refused its changed configuration file"
              description: >-
                The previous configuration still applies, and a restart may fail. weir's log names the error. Correct
                the file, and send SIGHUP again.

  # An idle topic and a filter that rarely accepts leave the gauge at 0. A stop of a few minutes raises no alert either.
  - interval: 1m
    input_series:
      - series: 'weir_filter_stopped_accepting{job="weir",instance="bad",topic="orders",subscription="late",class="weir.Cel"}'
        values: 0+0x20 1+0x40
      - series: 'weir_filter_stopped_accepting{job="weir",instance="good",topic="orders",subscription="rare",class="weir.Cel"}'
        values: 0+0x60
      - series: 'weir_filter_stopped_accepting{job="weir",instance="good",topic="orders",subscription="brief",class="weir.Cel"}'
        values: 0+0x39 1+0x7 0+0x12
      - series: 'weir_redaction_rule_stopped_matching{job="weir",instance="bad",topic="orders",subscription="a",required="pii",rule="email"}'
        values: 0+0x20 1+0x40
      - series: 'weir_redaction_rule_stopped_matching{job="weir",instance="bad",topic="orders",subscription="b",required="pii",rule="email"}'
        values: 0+0x60
      - series: 'weir_redaction_rule_stopped_matching{job="weir",instance="good",topic="orders",subscription="a",required="pii",rule="email"}'
        values: 0+0x60
      - series: 'weir_table_stopped_matching{job="weir",instance="bad",topic="orders",subscription="a",table="ids"}'
        values: 0+0x20 1+0x40
      - series: 'weir_table_stopped_matching{job="weir",instance="good",topic="orders",subscription="a",table="ids"}'
        values: 0+0x60
      - series: 'weir_filter_path_missing{job="weir",instance="bad",topic="orders",subscription="late",class="weir.Cel",path="payload.delay"}'
        values: _x20 1+0x40
    alert_rule_test:
      - alertname: WeirFilterPathMissing
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: warning, job: weir, instance: bad, topic: orders, subscription: late, class: weir.Cel, path: payload.delay}
            exp_annotations:
              summary: "weir.Cel reads payload.delay, which the latest schema of orders lacks"
              description: >-
                New messages lack the field, so they fail or get the wrong verdict. If a producer has renamed it, correct the
                filter or give the field an alias. Then rewind to get any messages that were rejected.
      - alertname: WeirTableUnmatched
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: critical, job: weir, instance: bad, topic: orders, subscription: a, table: ids}
            exp_annotations:
              summary: "Lookups for orders no longer find rows in the table ids"
              description: >-
                Lookups have stopped finding rows, so an opt-out list lets everyone through. Compare the key in `weir
                message why` with the table, and correct the producer or the export.
      - alertname: WeirFilterRejectsEverything
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: critical, job: weir, instance: bad, topic: orders, subscription: late, class: weir.Cel}
            exp_annotations:
              summary: "weir.Cel used to accept messages of orders, and now rejects all"
              description: >-
                Rejected messages are acknowledged. First copy the rewind command that `weir subscription list TOPIC`
                prints, because a correction ends the report. Check with `weir message peek TOPIC` whether a producer
                has changed a field, and correct the filter. Then rewind, before retention deletes the messages.
      - alertname: WeirRedactionRuleUnmatched
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: critical, job: weir, instance: bad, topic: orders, required: pii, rule: email}
            exp_annotations:
              summary: "The rule for email in pii no longer matches on orders"
              description: >-
                If a producer has renamed the field, it may be delivered under its new name. Check with `weir message
                peek TOPIC --as ROLE`, and correct the rule. Under an allow list, the field is hidden instead: allow the
                new name, and rewind if consumers need it.
