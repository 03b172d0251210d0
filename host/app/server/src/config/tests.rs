mod every_key;

use super::{Config, LoadedConfig, Sources, read};

const SAMPLE_FILE: &str = include_str!("../../../../../conf/host.toml");

fn load(text: &str, environment: &[(&str, &str)], settings: &[&str]) -> Result<Config, String> {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("host.toml");
    std::fs::write(&file, text).unwrap();
    let sources = Sources {
        file: Some(file),
        environment: environment.iter().map(|(k, v)| ((*k).to_owned(), (*v).into())).collect(),
        settings: settings.iter().map(|s| (*s).to_owned()).collect(),
    };
    let read = read(&sources).and_then(LoadedConfig::into_result);
    read.map(|(config, _)| config).map_err(|error| error.to_string())
}

#[track_caller]
fn assert_rejected(text: &str, settings: &[&str], parts: &[&str]) {
    let error = load(text, &[], settings).unwrap_err();
    for part in parts {
        assert!(error.contains(part), "{part:?} is not in:\n{error}");
    }
}

#[test]
fn sample_file_lists_every_key_with_its_default() {
    assert_eq!(toml::from_str::<Config>(SAMPLE_FILE).unwrap(), Config::default());

    let shown: toml::Table = SAMPLE_FILE.parse().unwrap();
    let defaults = toml::Table::try_from(Config::default()).unwrap();
    for (section, keys) in defaults.iter().filter_map(|(name, value)| Some((name, value.as_table()?))) {
        for key in keys.keys() {
            assert!(
                shown.get(section).and_then(|s| s.get(key)).is_some(),
                "{section}.{key} is missing from the sample file"
            );
        }
    }
}

#[test]
fn gateway_needs_the_admin_api_unless_consumer_filters_are_off() {
    const GATEWAY: &str =
        "[gateway]\npulsar-service-url = 'pulsar://b'\npulsar-allowed-brokers = ['b']\nstate = 's'\n";
    assert_rejected(GATEWAY, &[], &["gateway.pulsar-admin-url is empty", "broker.consumer-filters"]);
    for setting in ["gateway.pulsar-admin-url=http://b", "broker.consumer-filters=off"] {
        load(GATEWAY, &[], &[setting]).unwrap();
    }
}

#[test]
fn saved_key_state_required_is_read_from_every_source() {
    let variable = [("WEIR_GATEWAY_STATE_REQUIRED", "true")];
    load("gateway.state-required = false", &variable, &["gateway.state-required=true"]).unwrap();
}

#[test]
fn former_key_registrations_is_read_from_every_source_and_printed_only_if_it_is_set() {
    let printed = |config: &Config| toml::to_string(config).unwrap().contains("registrations");
    assert!(!printed(&load("gateway.registrations = ''", &[], &["gateway.registrations="]).unwrap()));
    for config in
        [load("", &[("WEIR_GATEWAY_REGISTRATIONS", "/")], &[]), load("", &[], &["gateway.registrations=/"])]
    {
        let config = config.unwrap();
        assert!(printed(&config) && config.warnings()[0].to_string().contains("remove the key"));
    }
}

#[test]
fn rule_on_subscription_properties_is_warned_of_only_on_a_gateway() {
    const RULES: &str = "[listing]\nrules = [{ role = 'r', properties = { a = 'b' } }, \
                         { subscription-properties = { team = 'qa' }, properties = { env = 'test' } }]\n";
    let mut config: Config = toml::from_str(RULES).unwrap();
    assert!(config.warnings().is_empty());
    config.gateway.pulsar_service_url = "pulsar://broker:6650".to_owned();
    let warnings = Vec::from_iter(config.warnings().iter().map(ToString::to_string));
    assert!(
        matches!(&warnings[..], [only] if only.contains("listing.rules[1]") && only.contains("Go client"))
    );
    config.listing.rules.pop();
    assert!(config.warnings().is_empty());
}

/// `weir-net` and `weir-broker` do not depend on each other, so both state these.
#[test]
fn broker_and_listeners_agree_on_their_default_limits() {
    let (limits, broker) = (Config::default().limits, weir_broker::BrokerOptions::default());
    assert_eq!(limits.max_message_size.bytes(), broker.max_message_size);
    assert_eq!(limits.pending_deliveries.bytes(), broker.pending_deliveries);
    assert_eq!(limits.total_pending_deliveries.bytes(), broker.total_pending_deliveries);
}

#[test]
fn final_failures_are_retried_on_request_or_on_a_chosen_schedule() {
    let (printed, edited) = (
        toml::to_string(&Config::default()).unwrap(),
        SAMPLE_FILE.replace("quarantine-after = 10", "quarantine-after = 3"),
    );
    for (file, environment, settings, expected) in [
        ("", &[][..], &["broker.max-withheld=5"][..], false),
        (SAMPLE_FILE, &[], &[], false),
        (&printed, &[], &[], false),
        (&edited, &[], &[], true),
        ("[broker]\nquarantine-after = 10", &[], &[], true),
        (SAMPLE_FILE, &[("WEIR_BROKER_QUARANTINE_AFTER", "10")], &[], true),
        (SAMPLE_FILE, &[], &["broker.withhold-first-pause=1s"], true),
        (SAMPLE_FILE, &[("WEIR_BROKER_FINAL_FAILURES", "retry")], &[], true),
        (&edited, &[], &["broker.final-failures=give-up"], false),
    ] {
        let broker = load(file, environment, settings).unwrap().broker;
        assert_eq!(broker.retries_final_failures, expected, "{file:.40} {environment:?} {settings:?}");
    }
    assert_rejected("", &["broker.final-failures=never"], &["broker.final-failures", "give-up"]);
}

#[test]
fn broker_settings_lead_to_their_keys() {
    for (text, key) in [
        ("pulsarResourcesExtendedClassName=com.example.Lister", "`listing.class`"),
        ("[broker]\nenableBrokerTopicListWatcher = true", "`listing.watchers`"),
        ("entryFilterNames = ['a']", "[[bindings]]"),
        ("[plugins]\nentry-filters-directory = 'a'", "`plugins.directory`"),
        ("[rocketmq]\nclientUploadFilterClassEnable = true", "`rocketmq.upload`"),
    ] {
        assert_rejected(text, &[], &[key]);
    }
    assert_rejected("", &["entryFiltersDirectory=a"], &["`plugins.directory`"]);
}

#[test]
fn former_key_names_work_in_every_source() {
    let expected = load("[limits]\nfilter-threads = 3", &[], &[]).unwrap();
    assert_eq!(expected.limits.filter_threads, 3);
    for (file, environment, settings) in [
        ("[limits]\njudging-threads = 3", &[][..], &[][..]),
        ("[limits]\njudging-threads = 3\nfilter-threads = 3", &[], &[]),
        ("[limits]\nfilter-threads = 5", &[("WEIR_LIMITS_JUDGING_THREADS", "3")], &[]),
        ("[limits]\nfilter-threads = 5", &[], &["limits.judging-threads=3"]),
        ("[limits]\njudging-threads = 5", &[], &["limits.filter-threads=3"]),
    ] {
        assert_eq!(
            load(file, environment, settings).unwrap(),
            expected,
            "{file} {environment:?} {settings:?}"
        );
    }
}

#[test]
fn errors_name_a_renamed_key_as_it_was_written() {
    assert_rejected("[plugins]\n\nreplay-longest = 'x'", &[], &["line 3: plugins.replay-longest is invalid"]);
    assert_rejected("", &["plugins.replay-longest=0s"], &["replay-longest=0s: plugins.replay-longest is 0s"]);
    assert_rejected(
        "[plugins]\ndirectory = 'a'\nfolder = 'b'",
        &[],
        &["line 3: plugins.folder is the former name of `directory`, which has a different value"],
    );
}

#[test]
fn every_key_in_sample_file_has_a_comment() {
    let lines: Vec<&str> = SAMPLE_FILE.lines().collect();
    for pair in lines.windows(2).filter(|pair| pair[1].contains(" = ") && !pair[1].starts_with('#')) {
        assert!(pair[0].starts_with("# "), "{:?} has no comment", pair[1]);
    }
}

#[test]
fn examples_in_sample_file_are_valid() {
    let start = SAMPLE_FILE.find("# [extensions.").unwrap();
    let tables = SAMPLE_FILE[start..].split("\n\n").map(|example| &example[example.find("# [").unwrap()..]);
    let descriptors = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&descriptors, b"\x0a\x18\x0a\x07a.proto\x12\x04shop\x22\x07\x0a\x05Order").unwrap();
    let example = Vec::from_iter(tables.flat_map(str::lines).filter_map(|line| line.strip_prefix("# ")))
        .join("\n")
        .replace("orders.binpb", descriptors.path().to_str().unwrap());
    let config = load(&example, &[], &[]).unwrap();
    assert_eq!(config.bindings().unwrap().len(), 2);
    assert_eq!((config.extensions.len(), config.payloads.len()), (1, 1));
}

#[test]
fn command_line_overrides_environment_which_overrides_file() {
    let text = "[listen]\npulsar = '1.1.1.1:1'\nadmin = '1.1.1.1:1'\nadvertised = 'a'";
    let environment = [("WEIR_LISTEN_ADMIN", "2.2.2.2:2"), ("WEIR_LISTEN_PULSAR", "2.2.2.2:2")];
    let config = load(text, &environment, &["listen.pulsar=3.3.3.3:3"]).unwrap();
    assert_eq!(config.listen.pulsar, "3.3.3.3:3");
    assert_eq!(config.listen.admin, "2.2.2.2:2");
    assert_eq!(config.listen.advertised, "a");
}

#[test]
fn settings_are_parsed_by_key_type() {
    let settings = [
        "listen.token=12345",
        "limits.connections=7",
        "limits.keep-alive=2m",
        "limits.max-message-size=1MiB",
        "plugins.native-sha256=[]",
        "broker.auto-create-topics=false",
        "extensions.\"demo.A\".deadline=\"5ms\"",
        "extensions.\"demo.A\".config={ minutes = 3 }",
    ];
    let config = load("", &[], &settings).unwrap();
    assert_eq!(config.listen.token, "12345");
    assert_eq!(config.limits.connections, 7);
    assert_eq!(config.limits.keep_alive.as_secs(), 120);
    assert_eq!(config.limits.max_message_size.bytes(), 1 << 20);
    assert!(!config.broker.auto_create_topics);
    let (class, extension) = config.extensions.first_key_value().unwrap();
    assert_eq!((class.as_str(), extension.deadline.as_millis()), ("demo.A", 5));
    assert_eq!(extension.config, Some(serde_json::json!({ "minutes": 3 })));
}

#[test]
fn cli_and_unrelated_variables_are_ignored() {
    let environment =
        [("WEIR_URL", "x"), ("WEIR_SERVICE_URL", "x"), ("HOME", "x"), ("WEIR_OTHER_THING", "x")];
    assert_eq!(load("", &environment, &[]).unwrap(), Config::default());
}

#[test]
fn unknown_key_reports_its_origin_and_a_suggestion() {
    assert_rejected(
        "[listen]\npulzar = 'x'",
        &[],
        &["host.toml, line 2: listen.pulzar is not a known key; did you mean `pulsar`?"],
    );
    assert_rejected("[listn]\n", &[], &["line 1: listn is not a known key; did you mean `listen`?"]);
    assert_rejected(
        "",
        &["limits.conections=5"],
        &["--set limits.conections=5: ", "did you mean `connections`?"],
    );
    assert_rejected(
        "",
        &["x.y=5"],
        &["--set x.y=5: x.y is not a known key: there is no section `x`; expected one of "],
    );
    let binding = "[[bindings]]\ntopic = 'a'\nfilters = ['a']\nsubscribtion = 's'";
    assert_rejected(
        binding,
        &[],
        &["line 4: bindings[0].subscribtion is not a known key; did you mean `subscription`?"],
    );
    for (name, suggestion) in [
        ("WEIR_LIMITS_KEEPALIVE", "WEIR_LIMITS_KEEP_ALIVE"),
        ("WEIR_LISTN_PULSAR", "WEIR_LISTEN_PULSAR"),
        ("WEIR_DATA", "WEIR_STORAGE_DATA"),
        ("WEIR_SERVICE_ULR", "WEIR_SERVICE_URL"),
    ] {
        let error = load("", &[(name, "1s")], &[]).unwrap_err();
        assert_eq!(error, format!("{name} is not a known variable; did you mean {suggestion}?"));
    }
}

#[test]
fn invalid_value_reports_the_expected_format() {
    assert_rejected(
        "[limits]\nkeep-alive = 'soon'",
        &[],
        &["line 2", "\"soon\" is not a duration", "\"50ms\""],
    );
    assert_rejected(
        "[limits]\nmax-message-size = '5 stone'",
        &[],
        &["\"5 stone\" is not a size", "\"64MiB\""],
    );
    assert_rejected("", &["listen.pulsar=6650"], &["listen.pulsar is \"6650\"", "expected host:port"]);
    assert_rejected("", &["listen.advertised=pulsar://x"], &["without a scheme"]);
    assert_rejected("", &["nonsense"], &["expected key=value"]);
    assert_rejected("[[bindings]]\nfilters = ['a']", &[], &["bindings[0] has no topic, pattern or group"]);
    assert_rejected("[[bindings]]\ntopic = 'a'\nfilters = []", &[], &["bindings[0] has no filters"]);
    assert_rejected("[[bindings]]\ntopic = 'x://'\nfilters = ['a']", &[], &["is not a valid topic name"]);
    assert_rejected("[extensions.\"a b\"]\n", &[], &["contains ' '"]);
}

#[test]
fn errors_do_not_quote_secrets() {
    for (text, setting) in [
        ("[listen]\ntoken = 314159", "storage.sync=true"),
        ("[listen]\ntoken-file = 'token'", "listen.token=314159"),
        ("[gateway]\npulsar-admin-url = 'https://user:314159@host'", "storage.sync=true"),
        ("[auth]\ntoken-secret-key = 'data:;base64,314159'", "storage.sync=true"),
    ] {
        let error = load(text, &[], &[setting]).unwrap_err();
        assert!(!error.contains("314159"), "{error}");
    }
}

#[test]
fn every_duration_rejects_a_bare_capital_m() {
    let defaults = toml::Table::try_from(Config::default()).unwrap();
    let mut keys = vec!["extensions.\"demo.A\".deadline".to_owned()];
    for (section, table) in defaults.iter().filter_map(|(name, value)| Some((name, value.as_table()?))) {
        keys.extend(table.keys().map(|key| format!("{section}.{key}")));
    }
    let error = |key: &str, value: &str| load("", &[], &[&format!("{key}={value}")]).err();
    keys.retain(|key| error(key, "soon").is_some_and(|error| error.contains("is not a duration")));
    assert!(keys.len() >= 20, "{keys:?}");
    for key in keys {
        assert_rejected("", &[&format!("{key}=10M")], &["\"10M\" is ambiguous", "write min or months"]);
    }
}

#[test]
fn bare_number_is_bytes_for_sizes_and_invalid_for_durations() {
    let text = "[storage]\nretention-size = 4096\nretention-time = 'Unlimited'\nmin-ledger-age = 0";
    let storage = load(text, &[], &[]).unwrap().storage;
    assert_eq!((storage.retention_size, storage.retention_time), (Some(super::ByteSize(4096)), None));
    assert!(storage.min_ledger_age.is_zero());
    assert_rejected("[limits]\nkeep-alive = 30", &[], &["\"30\" is not a duration", "a number and a unit"]);
}

#[test]
fn paths_that_need_shell_expansion_are_rejected() {
    for key in [
        "listen.token-file",
        "storage.data",
        "offload.to",
        "offload.credentials-file",
        "gateway.pulsar-token-file",
        "gateway.registrations",
        "gateway.state",
        "gateway.state-credentials-file",
        "plugins.directory",
    ] {
        for path in ["~", "~/weir", "~me/weir", "$HOME/weir", "${HOME}/weir", "%APPDATA%/weir"] {
            assert_rejected("", &[&format!("{key}={path}")], &[key, "does not expand ~ or variables"]);
        }
    }
    assert_rejected("", &["offload.to=file://~/objects"], &["does not expand ~ or variables"]);
    assert_rejected("", &["storage.data=s3://bucket/data"], &["expected a local path"]);
    assert_rejected("[storage]\ndata = \"weir\\new\"", &[], &["contains a control character"]);
    assert_eq!(load("", &[], &["storage.data=./~/weir"]).unwrap().storage.data.to_str(), Some("./~/weir"));
}

#[test]
fn invalid_addresses_are_rejected() {
    for good in ["localhost:1", "weir_1.example:1", "0:1", "127.1:1", "[::1]:1", "::1:1", "fe80::1%eth0:1"] {
        load("", &[], &[&format!("listen.pulsar={good}")]).unwrap();
    }
    for bad in [
        "pulsar://127.0.0.1:1",
        "*:1",
        ":1",
        "a b:1",
        "a:1,b:2",
        "a:1;b:2",
        "127.0.0.256:1",
        "[::1:1",
        "a:1/",
    ] {
        assert_rejected("", &[&format!("listen.pulsar={bad}")], &["expected host:port without a scheme"]);
        assert_rejected("", &[&format!("gateway.rocketmq-name-servers=['{bad}']")], &["expected host:port"]);
    }
    assert_rejected("", &["listen.admin=127.0.0.1:10909"], &["also listens two ports lower"]);
    for good in ["http://127.0.0.1:9000/account", "https://minio.example", "http://[::1]:9000"] {
        load("", &[], &[&format!("offload.endpoint={good}")]).unwrap();
    }
    for bad in ["http://", "http://a b", "http://minio:port", "http://minio:99999", "s3://minio"] {
        assert_rejected("", &[&format!("offload.endpoint={bad}")], &["expected http://host:port"]);
    }
}

#[test]
fn conflicting_listen_addresses_are_rejected() {
    let load_with = |pulsar: &str, admin: &str| {
        load("", &[], &[&format!("listen.pulsar={pulsar}"), &format!("listen.admin={admin}")]).map(drop)
    };
    for (pulsar, admin) in [
        ("127.0.0.1:7000", "127.0.0.1:7000"),
        ("0.0.0.0:7000", "127.0.0.1:7000"),
        ("127.0.0.1:7000", "localhost:7000"),
        ("127.0.0.1:7000", "[::]:7000"),
        ("weir.example:7000", "weir.example:7000"),
    ] {
        let error = load_with(pulsar, admin).unwrap_err();
        assert!(error.contains("which conflicts with listen.pulsar"), "{pulsar} and {admin}: {error}");
    }
    for (pulsar, admin) in [("127.0.0.1:0", "127.0.0.1:0"), ("127.0.0.1:7000", "127.0.0.2:7000")] {
        load_with(pulsar, admin).unwrap();
    }
}

#[test]
fn rocketmq_requires_both_addresses_or_neither() {
    let off = ["listen.rocketmq-name-server=", "listen.rocketmq-broker="];
    load("", &[], &off).unwrap();
    assert_rejected(
        "",
        &off[..1],
        &["listen.rocketmq-broker is set, but listen.rocketmq-name-server is not"],
    );
    assert_rejected(
        "",
        &off[1..],
        &["listen.rocketmq-broker is empty, but listen.rocketmq-name-server is not"],
    );
}

#[test]
fn gateway_requires_a_filter_server_but_no_name_server() {
    let gateway = "gateway.rocketmq-name-servers=['127.0.0.1:9999']";
    load("", &[], &[gateway, "gateway.state=s", "listen.rocketmq-name-server="]).unwrap();
    let reason = "listen.rocketmq-filter-server is empty, expected host:port because \
         gateway.rocketmq-name-servers is set";
    assert_rejected("", &[gateway, "listen.rocketmq-filter-server="], &[reason]);
}

#[test]
fn advertised_address_is_validated() {
    for good in ["weir.example", "weir.example:7650", "10.0.0.1", "::1", "[::1]", "[::1]:6650"] {
        load("", &[], &[&format!("listen.advertised={good}")]).unwrap();
    }
    for bad in ["pulsar://x", "x/y", "x:0", "x:port", "[::1", "a b", ":6650"] {
        assert_rejected(
            "",
            &[&format!("listen.advertised={bad}")],
            &["listen.advertised is", "without a scheme"],
        );
    }
}

#[test]
fn valid_log_filters_are_accepted() {
    for good in ["info", "off", "WARN", "info,fjall=warn", "weir[pulsar{peer=1}]=debug,warn"] {
        load("", &[], &[&format!("log.filter={good}")]).unwrap_or_else(|error| panic!("{good}: {error}"));
    }
}

#[test]
fn invalid_payload_settings_are_rejected() {
    for (entry, reason) in [
        ("topic = 'a'", "payloads[0] needs both descriptor-set and message-type, or byte-order"),
        ("topic = 'ord*'\nbyte-order = 'big'", "use a pattern"),
        ("pattern = 'public/default/*'\nbyte-order = 'big'", "can match no topic"),
        ("rocketmq-topic = 'Ord*'\nbyte-order = 'big'", "letters, digits and % | _ - are allowed"),
        ("byte-order = 'big'", "needs exactly one of topic, pattern and rocketmq-topic"),
        ("topic = 'a'\nbyte-order = 'middle'", "line 3: payloads[0].byte-order"),
        ("topic = 'a'\nbyteorder = 'big'", "did you mean `byte-order`?"),
        ("topic = 'a-partition-1'\nbyte-order = 'big'", "names a single partition"),
        ("pattern = '('\nbyte-order = 'big'", "unclosed group"),
        ("topic = 'a'\ndescriptor-set = 'missing.binpb'\nmessage-type = 'A'", "cannot read missing.binpb"),
        ("topic = 'a'\ndescriptor-set = 'Cargo.toml'\nmessage-type = 'A'", "--descriptor_set_out"),
    ] {
        assert_rejected(&format!("[[payloads]]\n{entry}"), &[], &[reason]);
    }
}

#[test]
fn misplaced_key_of_a_class_gets_its_remedy() {
    assert_rejected("[extensions.demo.Late]\nconfig = { a = 1 }", &[], &["[extensions.\"demo.Late\"]"]);
    assert_rejected("[extensions.'demo.Late']\nminutes = 5", &[], &["config = { minutes ="]);
}

#[test]
fn misleading_expressions_are_rejected() {
    for (expression, remedy) in
        [("int(timestamp(5)) > 0", "getSeconds()"), ("payload.at < '2024-05-01T00:00:00Z'", "timestamp(")]
    {
        let config = format!("config = {{ expression = {expression:?} }}");
        let binding = format!("[[bindings]]\ntopic = 't'\nfilters = [{{ class = 'weir.Cel', {config} }}]");
        assert_rejected(&binding, &[], &["bindings[0]", remedy]);
        assert_rejected(&format!("[extensions.'weir.Cel']\n{config}"), &[], &["weir.Cel", remedy]);
    }
}

#[test]
fn invalid_bindings_are_rejected() {
    let binding = |text: &str| format!("[[bindings]]\nfilters = ['demo.A']\n{text}\n");
    let pattern = binding("pattern = 'public/default/('");
    assert_rejected(
        &pattern,
        &[],
        &["bindings[0] is invalid: invalid pattern \"public/default/(\"", "unclosed group"],
    );
    let flights = binding("topic = 'flights'\nsubscription = 's'");
    let full = binding("topic = 'persistent://public/default/flights'\nsubscription = 's'");
    let twice = format!("{flights}{}{full}", binding("topic = 'flights'"));
    assert_rejected(
        &twice,
        &[],
        &["host.toml, line 8: bindings[2] has the same topic and subscription as bindings[0]"],
    );
    let twice = binding("pattern = 'a/b/.*'").repeat(2);
    assert_rejected(&twice, &[], &["bindings[1] has the same pattern and subscription as bindings[0]"]);
    let same = format!("{}{}", binding("pattern = 'a/b/.*'"), binding("pattern = 'persistent://a/b/.*'"));
    assert_rejected(&same, &[], &["bindings[1] is invalid: patterns", "both match the same topics"]);
    assert_rejected(
        &binding("topic = 'flights-partition-1'"),
        &[],
        &["bindings[0] is invalid", "is a single partition"],
    );
    assert_rejected(
        &binding("topic = 'a'\nsubscription = ''"),
        &[],
        &["bindings[0] is invalid: the subscription name has 0 bytes"],
    );
    let lister = "[[bindings]]\ntopic = 'a'\nfilters = ['weir.PropertyEquality']";
    assert_rejected(lister, &[], &["bindings[0] is invalid: weir.PropertyEquality is not a filter"]);
    let filters = vec!["'demo.A'"; 33].join(",");
    let many = format!("[[bindings]]\ntopic = 'a'\nfilters = [{filters}]");
    assert_rejected(&many, &[], &["bindings[0] is invalid: the binding has 33 filters; the limit is 32"]);
}

#[test]
fn all_errors_are_reported_with_their_origins() {
    let text = "[limits]\nconnections = 0\nkeep-alive = '0s'";
    let error = load(text, &[("WEIR_LISTEN_ADMIN", "nowhere")], &["limits.connections=0"]).unwrap_err();
    let lines: Vec<&str> = error.lines().collect();
    assert_eq!(lines.len(), 3, "{error}");
    assert!(lines[0].starts_with("WEIR_LISTEN_ADMIN: listen.admin is"), "{error}");
    assert!(lines[1].starts_with("--set limits.connections=0: limits.connections is 0"), "{error}");
    assert!(lines[2].contains("host.toml, line 3: limits.keep-alive is 0s"), "{error}");
}

#[test]
fn parse_and_validation_errors_are_reported_together() {
    let text = "[limits]\nkeep-alive = 'soon'\nconections = 5\nmax-message-size = 'x'\ntotal-pending-deliveries = '8MiB'\n\
        [listing]\nclass = 5\n[log]\nfilter = 'inof'\n[extensions.'a b']\ndeadline = '1ms'\nmemory = '1MiB'\n\
        [extensions.'demo.A']\nmemory = '1KiB'\ndeadlin = '1ms'\n\
        [[bindings]]\ntopic = 'x://'\nfilters = ['a b']\n[[bindings]]\ntopic = 'a'\n";
    let error = load(text, &[("WEIR_LIMITS_CONNECTIONS", "many")], &["broker.max-partitions=0"]);
    let error = error.unwrap_err();
    let found: Vec<&str> =
        error.lines().map(|line| line.split_once("host.toml").map_or(line, |(_, l)| l)).collect();
    for (found, expected) in found.iter().zip([
        ", line 2: limits.keep-alive is invalid: \"soon\" is not a duration",
        ", line 3: limits.conections is not a known key; did you mean `connections`?",
        ", line 4: limits.max-message-size is invalid: \"x\" is not a size",
        ", line 7: listing.class is invalid: invalid type: integer `5`",
        ", line 11: extensions.\"a b\".deadline is invalid: class name \"a b\" contains ' '",
        ", line 15: extensions.\"demo.A\".deadlin is not a known key; did you mean `deadline`?",
        ", line 17: bindings[0].topic is invalid: \"x://\" is not a valid topic name",
        ", line 18: bindings[0].filters is invalid: class name \"a b\" contains ' '",
        ", line 19: bindings[1] is invalid: missing field `filters`",
        "WEIR_LIMITS_CONNECTIONS: limits.connections is invalid: invalid type: string \"many\"",
        "--set broker.max-partitions=0: broker.max-partitions is 0, expected at least 1",
        ", line 9: log.filter is \"inof\"",
        ", line 14: extensions.\"demo.A\".memory is 1KiB, expected at least 64KiB",
    ]) {
        assert!(found.starts_with(expected), "{expected:?} is not the start of {found:?} in:\n{error}");
    }
    assert_eq!(found.len(), 13, "errors that depend on an unparsed value must be omitted: {error}");
}

/// `listen.token` is a prefix of `listen.token-file`, but neither is nested under the other.
#[test]
fn key_is_not_confused_with_one_that_it_prefixes() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path().display();
    let file = format!("[listen]\ntoken-file = \"{dir}\"\n");
    let is_a_directory = "line 2: listen.token-file is ";
    assert_rejected(&file, &["listen.token=secret"], &[is_a_directory]);
    let unreadable = format!("{file}token = 5\n");
    assert_rejected(&unreadable, &[], &["line 3: listen.token is invalid", is_a_directory]);
    let class = "[extensions.'demo.A.B']\nmemory = '1KiB'\n";
    assert_rejected(
        class,
        &["extensions.\"demo.A\"={ memory = \"1MiB\" }"],
        &["line 2: extensions.\"demo.A.B\".memory is"],
    );
    // Setting a whole section makes that setting the origin of all its keys.
    let bindings = "bindings=[{topic=\"t\", filters=[]}]";
    assert_rejected("", &[bindings], &["--set bindings=", ": bindings[0] has no filters"]);
}

#[test]
fn toml_syntax_errors_are_reported_with_line_numbers() {
    assert_rejected("[limits\nconnections = 5\n", &[], &["host.toml, line 1 is not valid TOML: "]);
    assert_rejected(
        "[limits]\nconnections = \n[log]\nfilter = info\n",
        &[],
        &["line 2 is not valid TOML", "line 4 is not valid TOML"],
    );
    assert_rejected("[limits]\nconnections = 99999999999999999999\n", &[], &["line 2"]);
    assert_rejected("[limits]\nconnections\u{a0}= 5\n", &[], &["line 2 is not valid TOML", "found U+00A0"]);
    assert_rejected(
        "[extensions.'demo.A']\nconfig = { a = [nan] }",
        &[],
        &["line 2", "nan and inf are not supported"],
    );
    assert_rejected(
        "listen = 5",
        &[],
        &["line 1: listen is invalid: invalid type: integer `5`, expected a table"],
    );
}

#[test]
fn file_and_directory_mixups_are_reported() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("file");
    std::fs::write(&file, "").unwrap();
    for key in ["storage.data", "plugins.directory"] {
        let setting = format!("{key}={}", file.display());
        assert_rejected(
            "",
            &[&setting],
            &[&format!("{key} is "), "file, which is a file; expected a directory"],
        );
    }
    let setting = format!("listen.token-file={}", dir.path().display());
    assert_rejected("", &[&setting], &["which is a directory; expected a file"]);
}

#[test]
fn printed_configuration_round_trips() {
    let settings =
        ["extensions.\"demo.A\".config={ a = [1] }", "bindings=[{topic=\"t\", filters=[\"demo.A\"]}]"];
    let config = load("", &[], &settings).unwrap();
    assert_eq!(toml::from_str::<Config>(&toml::to_string(&config).unwrap()).unwrap(), config);
}

#[test]
fn sizes_are_displayed_in_the_largest_whole_unit() {
    for (text, shown) in
        [("10K", "10KiB"), ("1536", "1536B"), ("5gib", "5GiB"), ("0", "0B"), ("2048", "2KiB")]
    {
        assert_eq!(text.parse::<super::ByteSize>().unwrap().to_string(), shown);
    }
    for bad in ["", "1,5G", "10X", "-1", "99999999999G"] {
        assert!(bad.parse::<super::ByteSize>().is_err(), "{bad}");
    }
}
