# The integration tests that `make test` leaves to `make test-full`. Included by the root Makefile.
#
# `make test` keeps the release promises, and a case for each guarantee, client and language.
# A word below selects every test whose name contains it.

# --- `make full-sdks` ---------------------------------------------------------------------------------

SDK_TESTS := $(addprefix projects::,python_ typescript_ java_ go_ rust_ build_runs_the_samples) cel::rust_component \
	$(addprefix sdk_conformance::,python_lister typescript_lister java_lister java::)

# --- `make full-servers` ------------------------------------------------------------------------------

# The same check with another version of a client or broker.
SERVER_TESTS := delivery::guarantees_hold_on_pulsar_4_0 pulsar_admin::pulsar_admin_4 \
	$(addprefix class_filters::,client_4_9 client_5_1) $(addprefix rocketmq::embedded::,client_4_ old_client_reads)

# The same check on the embedded broker.
SERVER_TESTS += console::an_operator_runs_the_embedded_broker changes::every_route payloads::embedded_broker \
	marker::embedded_broker group_bindings::binding_covers_every_consumer_of_the_embedded_broker \
	matches_stock_clients_on_the_embedded_broker cel::embedded_broker_filters copies::embedded_copies \
	$(addprefix roles::embedded_,filters subscription) openapi::responses_of_the_embedded_broker \
	operator_commands::embedded_messages failing::messages_encrypted security::clients::stock_clients

# Further cases of a feature, with other data, faults, roles or forms of an extension.
SERVER_TESTS += changes::gateways_mix_no_states_when_raced delivery::late_flights end_to_end::library_ \
	$(addprefix embedded::batches::,batches_are_filtered_with_every unbatched_messages) \
	$(addprefix extensions::native::,broadcasting weir_starts) failing::concurrent_endless_loops \
	shadow::always_failing console::a_tenant_admin console::a_superuser cel::rocketmq_topic_is_decoded \
	$(addprefix rocketmq::gateway::,weir_filters_for_two_brokers weir_proxies_newest_broker)

# Stock clients' use of features that `make test` checks with raw protocol requests.
SERVER_TESTS += security::rocketmq::stock_clients $(addprefix retry::,client_4_2 client_5)

# Large numbers of topics, series, threads or uploads.
SERVER_TESTS += embedded::scale::serves_ten_thousand patterns::oversized_listing monitoring::series_limit \
	races::shared_artifact registering::repeated_uploads

# Secondary features of the embedded broker whose tests need a JVM.
SERVER_TESTS += $(addprefix stock_admin::,admin_client_inspects properties_select retention_policies) \
	$(addprefix embedded::producers::,resent_chunked unconsumed_messages waiting_producer) \
	$(addprefix pattern_watch::,java_client_ partitioned_topics) consumer_options::subscriptions_behave \
	offload::admin::stock_admin_client schemas::admin_client_uploads options::java_admin_client \
	$(addprefix rocketmq::embedded::,admin_tool_ colliding_tags group_members rebalance_without recreated_topic \
	unsupported_topic) clients::admin_tool_lists clients::java_consumer_publishes pulsar::pulsar_admin_manages

# Tools, packages and conversions that take long to build or start.
SERVER_TESTS += packages::archive_and_debian_package java_source::consumer_receives java_source::source_is_built \
	entry_filters::entry_filter_gives_the_same proxy_duties::stock_tools tokens::keys_and_tokens_of_pulsar \
	client::client_works_with_real_pulsar proxy_duties::gateway_uses_an_external_listener

# --- `make full-gateway-check` ------------------------------------------------------------------------

GATEWAY_CHECK_TESTS := gateway_check::pulsar::other_cluster gateway_check::rocketmq::

SKIPPED_TESTS := $(SDK_TESTS) $(SERVER_TESTS) $(GATEWAY_CHECK_TESTS)
