//! Configuration validation beyond the types of the keys.
//!
//! Each key either has a check here or accepts any value, which a test enforces. Upper bounds reject only
//! implausible values, such as a backoff of a thousand years or a million threads.

use std::collections::HashMap;
use std::fmt::Display;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::ops::RangeInclusive;
use std::path::Path;
use std::time::Duration;

use http::Uri;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::LevelFilter;
use weir_bucket::OffloadAddress;
use weir_filter::consumer_filter::Allowed;
use weir_filter::{Bindings, FilterRef, Target};
use weir_host::unstable::builtins;
use weir_net::FileError;
use weir_pulsar_gateway::{AdminUrl, AllowedBroker, ServiceUrl};
use weir_registry::{MAX_CONFIG_BYTES, Registry};

use super::{ByteSize, Config, Limits, Listen, ObjectStoreKeys, Offload, binding_of, hash_key};

/// Maximum of any duration key: one year. Longer waits have no practical use, and instants several centuries
/// away overflow.
const MAX_DURATION: Duration = Duration::from_secs(31_557_600);

/// Maximum of any thread count. A larger value is assumed to be a typo.
const MAX_THREADS: usize = 1024;

/// One WebAssembly memory page. An instance cannot be created with less.
const MIN_INSTANCE_MEMORY: ByteSize = ByteSize(64 << 10);

/// Upper bound of `plugins.max-artifact-size`, because an artifact is read into memory in full.
pub const MAX_ARTIFACT_SIZE: ByteSize = ByteSize(1 << 30);

/// Validates the whole configuration and returns all problems, in the order of `conf/host.toml`. Each is a
/// dotted key, such as `bindings[2]`, and a reason that is phrased to follow the key in a sentence.
pub(super) fn problems(config: &Config) -> Vec<(String, String)> {
    let mut findings = Findings::default();
    listen(&config.listen, config.is_gateway(), &mut findings);
    paths(config, &mut findings);
    directories(config, &mut findings);
    super::security::validate(config, &mut findings);

    let storage = &config.storage;
    findings.range("storage.max-entries-per-ledger", storage.max_entries_per_ledger, 1..=u64::MAX);
    // This is the minimum that a topic retains, because the open ledger is never deleted.
    findings.range("storage.max-ledger-size", storage.max_ledger_size, ByteSize(1024)..=ByteSize(1 << 40));
    findings.duration("storage.max-ledger-age", storage.max_ledger_age, Duration::from_millis(1));
    findings.duration("storage.min-ledger-age", storage.min_ledger_age, Duration::ZERO);
    findings.require("storage.min-ledger-age", storage.min_ledger_age <= storage.max_ledger_age, || {
        let [min, max] = [storage.min_ledger_age, storage.max_ledger_age].map(humantime::format_duration);
        format!("is {min}, expected at most storage.max-ledger-age, which is {max}")
    });
    findings.duration("storage.retention-check", storage.retention_check, Duration::from_millis(10));
    let [retains_by_size, retains_by_time] =
        [storage.retention_size != Some(ByteSize(0)), storage.retention_time != Some(Duration::ZERO)];
    let no_effect = |other| {
        format!(
            "has no effect while {other} is 0, because a ledger is deleted when either limit is reached; \
             use \"unlimited\" to disable a limit"
        )
    };
    findings.require("storage.retention-size", !retains_by_size || retains_by_time, || {
        no_effect("storage.retention-time")
    });
    findings.require("storage.retention-time", !retains_by_time || retains_by_size, || {
        no_effect("storage.retention-size")
    });
    object_store(&config.offload_store(), &mut findings);
    object_store(&config.state_store(), &mut findings);
    shared_state(config, &mut findings);
    offload(&config.offload, &mut findings);
    let broker = &config.broker;
    findings.name("broker.cluster", &broker.cluster);
    findings.range("broker.max-partitions", broker.max_partitions, 1..=1_000_000);
    let (initial, max) = (broker.withhold_initial_backoff, broker.withhold_max_backoff);
    findings.duration("broker.withhold-initial-backoff", initial, Duration::from_millis(1));
    findings.duration("broker.withhold-max-backoff", max, Duration::from_millis(1));
    findings.require("broker.withhold-max-backoff", max >= initial, || {
        let [max, initial] = [max, initial].map(humantime::format_duration);
        format!("is {max}, expected at least broker.withhold-initial-backoff, which is {initial}")
    });
    findings.range("broker.max-withheld", broker.max_withheld, 1..=1_000_000);
    findings.range("broker.quarantine-after", broker.quarantine_after, 0..=1_000_000);
    findings.range("broker.max-quarantined", broker.max_quarantined, 1..=1_000_000);
    if let Some(ttl) = broker.message_ttl {
        findings.duration("broker.message-ttl", ttl, Duration::from_secs(1));
    }

    let rocketmq = &config.rocketmq;
    findings.name("rocketmq.broker-name", &rocketmq.broker_name);
    let compiler = &rocketmq.java_compiler;
    findings.require("rocketmq.java-compiler", compiler.as_os_str().is_empty() || compiler.is_dir(), || {
        format!(
            "is {:?}, expected a directory that `weir java install` has written",
            compiler.to_string_lossy()
        )
    });
    findings.range("rocketmq.max-queues", rocketmq.max_queues, 1..=65_536);
    let levels = &rocketmq.delay_levels.0;
    findings.range("rocketmq.delay-levels", levels.len(), 1..=100);
    levels
        .iter()
        .for_each(|level| findings.duration("rocketmq.delay-levels", *level, Duration::from_millis(1)));
    findings.range("rocketmq.default-queues", rocketmq.default_queues, 1..=65_536);
    let (default, max) = (rocketmq.default_queues, rocketmq.max_queues);
    findings.require("rocketmq.default-queues", default <= max, || {
        format!("is {default}, expected at most rocketmq.max-queues, which is {max}")
    });

    pulsar_gateway(config, &mut findings);
    for address in &config.gateway.rocketmq_name_servers {
        findings.require("gateway.rocketmq-name-servers", host_and_port(address).is_some(), || {
            format!("contains {address:?}, expected host:port, such as \"10.0.0.7:9876\"")
        });
    }

    if let Some(directory) = config.gateway.former_registrations().filter(|directory| !directory.is_dir()) {
        let reason = format!(
            "is {}, expected an existing directory; once an instance has started with both this key and gateway.state, \
             remove it",
            directory.display()
        );
        findings.add("gateway.registrations", reason);
    }

    let plugins = &config.plugins;
    findings.duration("plugins.poll", plugins.poll, Duration::from_millis(10));
    for digest in &plugins.native_sha256 {
        let is_digest = digest.len() == 64 && digest.bytes().all(|b| b.is_ascii_hexdigit());
        findings.require("plugins.native-sha256", is_digest, || {
            format!("contains {digest:?}, expected 64 hex digits")
        });
    }
    findings.range("plugins.max-native-libraries", plugins.max_native_libraries, 0..=100_000);
    findings.range(
        "plugins.max-artifact-size",
        plugins.max_artifact_size,
        ByteSize(1024)..=MAX_ARTIFACT_SIZE,
    );
    findings.range("plugins.keep-versions", plugins.keep_versions, 0..=1000);
    findings.range("plugins.trial-messages", plugins.trial_messages, 0..=1_000_000_000);
    findings.range("plugins.trial-minimum", plugins.trial_minimum, 1..=1_000_000_000);
    let (minimum, messages) = (plugins.trial_minimum, plugins.trial_messages);
    findings.require("plugins.trial-minimum", messages == 0 || minimum <= messages, || {
        format!("is {minimum}, expected at most plugins.trial-messages, which is {messages}")
    });

    findings.require("plugins.replay-share", plugins.replay_share.0 > 0, || {
        "is 0%, expected a positive share; a replay would never make progress".to_owned()
    });
    findings.duration("plugins.replay-timeout", plugins.replay_timeout, Duration::from_secs(1));

    let listing = &config.listing;
    findings.config("listing.config", listing.config.as_ref());
    findings.range("listing.pattern-max-length", listing.pattern_max_length, 0..=100_000);
    findings.range("listing.concurrent-calls", listing.concurrent_calls.get(), 1..=MAX_THREADS);
    findings.duration("listing.call-timeout", listing.call_timeout, Duration::from_millis(1));
    findings.range("listing.max-in-flight", listing.max_in_flight.get(), 1..=1_000_000);
    findings.duration("listing.pattern-timeout", listing.pattern_timeout, Duration::from_millis(1));
    findings.range("listing.memory", listing.memory, ByteSize(1 << 20)..=ByteSize(1 << 40));
    findings.duration("listing.watch-renewal", listing.watch_renewal, Duration::from_millis(10));
    findings.range("listing.watch-memory", listing.watch_memory, ByteSize(0)..=ByteSize(1 << 40));
    findings.duration("listing.memory-timeout", listing.memory_timeout, Duration::from_millis(1));
    findings.range("listing.memory-queue", listing.memory_queue, 0..=1_000_000);
    findings.range("listing.max-topics", listing.max_topics, 1..=100_000_000);
    findings.range("listing.max-properties", listing.max_properties, 0..=10_000);
    findings.range("listing.max-property-length", listing.max_property_length, 1..=1 << 20);

    for (index, rule) in listing.rules.iter().enumerate() {
        let key = &format!("listing.rules[{index}]");
        findings.require(key, !rule.properties.is_empty(), || "has no properties".to_owned());
        findings.require(key, !rule.properties.contains_key(""), || {
            "has a property with an empty name, which clients cannot send".to_owned()
        });
        if let Some(version) = rule.client_version.as_deref().filter(|version| version.contains('*')) {
            findings
                .add(key, format!("has the client-version {version:?}; expected a version prefix without *"));
        }
        if let Some(Err(reason)) =
            rule.role.as_deref().map(|it| weir_filter::scope_names::check_name("role", it))
        {
            findings.add(key, format!("is invalid: {reason}"));
        }
        if let Some(first) = listing.rules[..index].iter().position(|first| first.covers(rule)) {
            let reason =
                format!("is unreachable: listing.rules[{first}] matches every client that it matches");
            findings.add(key, reason);
        }
        let (n, max) = (rule.properties.len(), listing.max_properties);
        findings.require(key, n <= max, || {
            format!("has {n} properties, expected at most listing.max-properties, which is {max}")
        });
        let lengths = rule.properties.iter().map(|(key, value)| key.len().max(value.len()));
        let (longest, max) = (lengths.max().unwrap_or(0), listing.max_property_length);
        findings.require(key, longest <= max, || {
            format!(
                "has a property of {longest} bytes, expected at most listing.max-property-length, \
                     which is {max}"
            )
        });
    }

    limits(&config.limits, &mut findings);
    if let Err(reason) = log_filter(&config.log.filter) {
        findings.add("log.filter", reason);
    }
    for (class, extension) in &config.extensions {
        let key = |name: &str| format!("extensions.\"{class}\".{name}");
        findings.duration(&key("deadline"), extension.deadline, Duration::from_micros(1));
        // A component cannot address more than 4 GiB.
        findings.range(&key("memory"), extension.memory, MIN_INSTANCE_MEMORY..=ByteSize(4 << 30));
        findings.config(&key("config"), extension.config.as_ref());
    }
    bindings(config, &mut findings);
    for (i, entry) in config.payloads.iter().enumerate() {
        entry.rule().err().into_iter().for_each(|reason| findings.add(&format!("payloads[{i}]"), reason));
    }
    findings.0
}

/// Parses `log.filter`.
///
/// # Errors
/// Fails unless every directive has a level. `EnvFilter` treats a bare word as a target, so a misspelled
/// level would silence all other logging.
pub fn log_filter(text: &str) -> Result<EnvFilter, String> {
    let expected = "expected a comma-separated list of levels (error, warn, info, debug, trace, off) or \
             target=level pairs";
    let mut depth = 0_usize;
    let directives = text.split(|c: char| {
        depth = match c {
            '[' | '{' => depth + 1,
            ']' | '}' => depth.saturating_sub(1),
            _ => depth,
        };
        c == ',' && depth == 0
    });
    for directive in directives.map(str::trim) {
        let level = match directive.rsplit_once('=') {
            // A span directive without a level enables everything in that span.
            _ if directive.ends_with(']') => continue,
            Some((_, level)) => level,
            None => directive,
        };
        if level.is_empty() || level.parse::<LevelFilter>().is_err() {
            return Err(format!("is {text:?}, in which {directive:?} has no valid level; {expected}"));
        }
    }
    EnvFilter::try_new(text).map_err(|error| format!("is {text:?}: {error}; {expected}"))
}

fn listen(listen: &Listen, is_gateway: bool, findings: &mut Findings) {
    let addresses = [
        ("listen.pulsar", &listen.pulsar),
        ("listen.pulsar-tls", &listen.pulsar_tls),
        ("listen.admin", &listen.admin),
        ("listen.admin-tls", &listen.admin_tls),
        ("listen.rocketmq-name-server", &listen.rocketmq_name_server),
        ("listen.rocketmq-broker", &listen.rocketmq_broker),
        ("listen.rocketmq-filter-server", &listen.rocketmq_filter_server),
    ];
    let (name_server, broker) = (&listen.rocketmq_name_server, &listen.rocketmq_broker);
    let both = name_server.is_empty() == broker.is_empty();
    findings.require("listen.rocketmq-broker", both || is_gateway, || {
        let other = if broker.is_empty() { "is empty" } else { "is set" };
        format!("{other}, but listen.rocketmq-name-server is not; set both or neither")
    });
    findings.require(
        "listen.rocketmq-filter-server",
        !is_gateway || !listen.rocketmq_filter_server.is_empty(),
        || "is empty, expected host:port because gateway.rocketmq-name-servers is set".to_owned(),
    );
    let enabled = addresses.into_iter().filter(|(key, address)| {
        // An empty address disables its listener, but Pulsar and the admin API need one of their two.
        !address.is_empty()
            || *key == "listen.pulsar" && listen.pulsar_tls.is_empty()
            || *key == "listen.admin" && listen.admin_tls.is_empty()
    });
    for (key, address) in enabled {
        findings.require(key, host_and_port(address).is_some(), || {
            format!("is {address:?}, expected host:port without a scheme, such as \"127.0.0.1:6650\"")
        });
    }
    for (i, (key, address)) in addresses.iter().enumerate() {
        for (other, other_address) in &addresses[..i] {
            if let (Some(endpoint), Some(first)) = (host_and_port(address), host_and_port(other_address)) {
                findings.require(key, !conflicts(endpoint, first), || {
                    format!("is {address:?}, which conflicts with {other} ({other_address:?})")
                });
            }
        }
    }
    // The broker also listens two ports lower.
    let port = host_and_port(broker).map_or(0, |(_, port)| port);
    findings.require("listen.rocketmq-broker", !(1..=2).contains(&port), || {
        format!("has port {port}, expected a port above 2 because the broker also listens two ports lower")
    });
    if let Some((host, port @ 3..)) = host_and_port(broker).filter(|_| !is_gateway) {
        for (key, address) in addresses {
            let has_conflict =
                host_and_port(address).is_some_and(|endpoint| conflicts(endpoint, (host, port - 2)));
            findings.require(key, !has_conflict, || {
                format!(
                    "is {address:?}, which conflicts with listen.rocketmq-broker: the broker also \
                     listens two ports lower"
                )
            });
        }
    }
    findings.require(
        "listen.advertised",
        listen.advertised.is_empty() || is_host(&listen.advertised),
        || format!("is {:?}, expected host or host:port without a scheme", listen.advertised),
    );
    let both = !listen.token.is_empty() && !listen.token_file.as_os_str().is_empty();
    findings.require("listen.token", !both, || {
        "is set together with listen.token-file; remove one of them".to_owned()
    });
    // Clients send the token in a header, after a space.
    findings.require("listen.token", listen.token.bytes().all(|b| b.is_ascii_graphic()), || {
        "contains a space or a non-ASCII character, which clients cannot send".to_owned()
    });
}

fn host_and_port(address: &str) -> Option<(&str, u16)> {
    let (host, port) = address.rsplit_once(':')?;
    let without_zone = host.split_once('%').map_or(host, |(ip, _)| ip);
    let is_ip = address.parse::<SocketAddr>().is_ok() || without_zone.parse::<Ipv6Addr>().is_ok();
    (is_ip || is_host_name(host)).then_some((host, port.parse().ok()?))
}

/// Returns whether `host` is a host name or an IPv4 address. Resolvers also accept short IPv4 forms such as
/// `127.1`.
fn is_host_name(host: &str) -> bool {
    if host.bytes().all(|b| b.is_ascii_digit() || b == b'.') {
        return host.split('.').count() <= 4 && host.split('.').all(|part| part.parse::<u8>().is_ok());
    }
    host.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'-' | b'_'))
}

/// Returns whether two listen addresses conflict. Port 0 never conflicts.
fn conflicts((host_a, port): (&str, u16), (host_b, other_port): (&str, u16)) -> bool {
    let ip = |host: &str| match host.trim_start_matches('[').trim_end_matches(']') {
        "localhost" => Some(IpAddr::V4(Ipv4Addr::LOCALHOST)),
        host => host.parse::<IpAddr>().ok(),
    };
    let is_wildcard = |host: &str| ip(host).is_some_and(|ip| ip.is_unspecified());
    let equal = match (ip(host_a), ip(host_b)) {
        (Some(host_a), Some(host_b)) => host_a == host_b,
        _ => host_a == host_b,
    };
    port == other_port && port != 0 && (equal || is_wildcard(host_a) || is_wildcard(host_b))
}

/// Returns whether `text` is `host`, `host:port`, or an IPv6 address with or without brackets.
pub(super) fn is_host(text: &str) -> bool {
    let bracketed = |host: &str| {
        let inside = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
        inside.is_some_and(|inside| inside.parse::<Ipv6Addr>().is_ok())
    };
    let with_port =
        host_and_port(text).is_some_and(|(host, port)| port != 0 && (is_host_name(host) || bracketed(host)));
    with_port || is_host_name(text) || bracketed(text) || text.parse::<Ipv6Addr>().is_ok()
}

fn shared_state(config: &Config, findings: &mut Findings) {
    let (state, data) = (&config.gateway.state, &config.storage.data);
    findings.require("gateway.state", !config.needs_state() || !state.is_empty(), || {
        // `weir gateway init` creates no parent, and a packaged service can write only to its data directory.
        let parent = if data.is_dir() { data } else { Path::new("") };
        let example = toml::Value::from(parent.join("gateway-state").to_string_lossy().as_ref());
        format!(
            "is empty, but a gateway keeps its filters there, and would deliver unfiltered after losing them. For one \
             instance, add `state = {example}` under `[gateway]`, and run `weir gateway init --config FILE` once, \
             while weir is stopped. \
             Instances behind one address must share one state, in a shared directory or an object store"
        )
    });
    if let Some(limit) = config.gateway.state_max_outage {
        findings.duration("gateway.state-max-outage", limit, Duration::from_secs(1));
        findings.require("gateway.state-max-outage", config.needs_state(), || {
            "has no effect unless weir is a gateway".to_owned()
        });
    }
}

/// Rejects paths that would be used literally although the operator meant something else.
///
/// `~` is not expanded because it may name an existing directory, whose data the expansion would hide.
fn paths(config: &Config, findings: &mut Findings) {
    let [objects, state] = [&config.offload.to, &config.gateway.state].map(|address| {
        let path = address.trim_prefix("file://");
        Path::new(if path.contains("://") { "" } else { path })
    });
    for (key, path) in [
        ("listen.token-file", config.listen.token_file.as_path()),
        ("storage.data", &config.storage.data),
        ("offload.to", objects),
        ("offload.credentials-file", &config.offload.credentials_file),
        ("gateway.pulsar-token-file", &config.gateway.pulsar_token_file),
        ("gateway.registrations", &config.gateway.registrations),
        ("gateway.state", state),
        ("gateway.state-credentials-file", &config.gateway.state_credentials_file),
        ("plugins.directory", &config.plugins.directory),
    ] {
        let path = path.to_string_lossy();
        let reason = if path.starts_with(['~', '$', '%']) {
            "weir does not expand ~ or variables; use the full path, or prefix ./ for a directory \
                 with that literal name"
        } else if path.contains("://") {
            "expected a local path, not a URL"
        } else if path.contains(char::is_control) {
            "it contains a control character, such as a newline from a backslash escape"
        } else {
            continue;
        };
        findings.add(key, format!("is {path:?}: {reason}"));
    }
}

fn pulsar_gateway(config: &Config, findings: &mut Findings) {
    let (gateway, is_on) = (&config.gateway, config.is_pulsar_gateway());
    let (service_url, admin_url) = (&gateway.pulsar_service_url, &gateway.pulsar_admin_url);
    if is_on && let Err(reason) = service_url.parse::<ServiceUrl>() {
        findings.add("gateway.pulsar-service-url", format!("is {}: {reason}", quoted(service_url)));
    }
    if !admin_url.is_empty()
        && let Err(reason) = admin_url.parse::<AdminUrl>()
    {
        findings.add("gateway.pulsar-admin-url", format!("is {}: {reason}", quoted(admin_url)));
    }
    let ignores_filters = config.broker.consumer_filters == Allowed::Off;
    findings.require("gateway.pulsar-admin-url", !is_on || ignores_filters || !admin_url.is_empty(), || {
        "is empty, but the gateway reads the filters that subscriptions store from the cluster's admin API; set it to a URL \
         such as \"http://broker:8080\", or set broker.consumer-filters = \"off\""
            .to_owned()
    });
    findings.duration(
        "gateway.pulsar-properties-refresh",
        gateway.pulsar_properties_refresh.0,
        Duration::from_secs(1),
    );
    findings.require("gateway.pulsar-properties-rate", gateway.pulsar_properties_rate.0 > 0, || {
        "is 0, but must be at least 1".to_owned()
    });
    findings.require("gateway.pulsar-index-memory", gateway.pulsar_index_memory.0.bytes() >= 1 << 20, || {
        format!("is {}, but must be at least 1MiB", gateway.pulsar_index_memory.0)
    });
    let allowed = &gateway.pulsar_allowed_brokers;
    for item in allowed {
        if let Err(reason) = item.parse::<AllowedBroker>() {
            findings.add("gateway.pulsar-allowed-brokers", format!("contains {item:?}: {reason}"));
        }
    }
    findings.require("gateway.pulsar-allowed-brokers", !is_on || !allowed.is_empty(), || {
        "is empty, expected the hosts or networks of the cluster's brokers, such as [\"10.0.0.0/8\"]"
            .to_owned()
    });
    let token_file = &gateway.pulsar_token_file;
    let has_token = !token_file.as_os_str().is_empty();
    findings.require("gateway.pulsar-token-file", !has_token || token_file.is_file(), || {
        format!("is {}, expected an existing file", token_file.display())
    });
    // Otherwise a mistake in that key would quietly start an embedded broker.
    findings.require(
        "gateway.pulsar-service-url",
        is_on || (admin_url.is_empty() && allowed.is_empty() && !has_token),
        || "is empty, expected pulsar://host:port because other gateway.pulsar keys are set".to_owned(),
    );
}

/// Quotes a URL, unless it may contain a password.
fn quoted(url: &str) -> String {
    if url.contains('@') { "invalid".to_owned() } else { format!("{url:?}") }
}

fn directories(config: &Config, findings: &mut Findings) {
    let (data, plugins) = (&config.storage.data, &config.plugins.directory);
    for (key, dir) in [("storage.data", data), ("plugins.directory", plugins)] {
        findings.require(key, !dir.as_os_str().is_empty(), || "is empty, expected a directory".to_owned());
        // A missing directory is created at startup.
        findings.require(key, !dir.exists() || dir.is_dir(), || {
            format!("is {}, which is a file; expected a directory", dir.display())
        });
    }
    let token_file = &config.listen.token_file;
    findings.require("listen.token-file", !token_file.is_dir(), || {
        format!("is {}, which is a directory; expected a file", token_file.display())
    });
    for reserved in ["store", "extensions"] {
        findings.require("plugins.directory", !plugins.starts_with(data.join(reserved)), || {
            let reserved = data.join(reserved);
            format!(
                "is {}, which is inside {}, a directory reserved for weir's own files",
                plugins.display(),
                reserved.display()
            )
        });
    }
}

fn object_store(keys: &ObjectStoreKeys<'_>, findings: &mut Findings) {
    let (key, address) = keys.address;
    if !address.is_empty()
        && let Err(error) = address.parse::<OffloadAddress>()
    {
        findings.add(key, format!("is {:?}: {}", error.to, error.reason));
    }
    let is_url = |text: &str| {
        let Ok(url) = text.parse::<Uri>() else { return false };
        let server = url.authority().and_then(|authority| authority.as_str().rsplit('@').next());
        matches!(url.scheme_str(), Some("http" | "https")) && server.is_some_and(is_host)
    };
    let (key, endpoint) = keys.endpoint;
    findings.require(key, endpoint.is_empty() || is_url(endpoint), || {
        format!("is {endpoint:?}, expected http://host:port or https://host:port")
    });
    let (key, region) = keys.region;
    findings.require(key, region.bytes().all(|b| b.is_ascii_graphic()), || {
        format!("is {region:?}, expected a region such as \"eu-west-1\"")
    });
    let (key, file) = keys.credentials_file;
    findings.require(key, !file.is_dir(), || {
        format!("is {}, which is a directory; expected a file", file.display())
    });
}

fn offload(offload: &Offload, findings: &mut Findings) {
    for (key, time) in [("threshold-time", offload.threshold_time), ("deletion-lag", offload.deletion_lag)] {
        findings.duration(&format!("offload.{key}"), time.unwrap_or_default(), Duration::ZERO);
    }
    findings.range("offload.concurrent-topics", offload.concurrent_topics, 1..=MAX_THREADS);
    findings.range("offload.cache", offload.cache, ByteSize(1 << 20)..=ByteSize(1 << 40));
    findings.duration("offload.sweep", offload.sweep, Duration::from_secs(1));
}

fn limits(limits: &Limits, findings: &mut Findings) {
    let at_least = |bytes: u64| ByteSize(bytes)..=ByteSize(1 << 40);
    // A Pulsar frame's length, including its header, must fit in 31 bits.
    findings.range("limits.max-message-size", limits.max_message_size, ByteSize(1024)..=ByteSize(1 << 30));
    findings.range("limits.connections", limits.connections, 1..=10_000_000);
    findings.range("limits.handles-per-connection", limits.handles_per_connection, 1..=10_000_000);
    findings.duration("limits.handshake-timeout", limits.handshake_timeout, Duration::from_millis(1));
    findings.duration("limits.keep-alive", limits.keep_alive, Duration::from_millis(1));
    findings.range("limits.pending-requests", limits.pending_requests, 1..=1_000_000);
    findings.range("limits.pending-publish", limits.pending_publish, at_least(1024));
    findings.range("limits.pending-output", limits.pending_output, at_least(1024));
    findings.range("limits.pending-deliveries", limits.pending_deliveries, at_least(1024));
    findings.range("limits.total-pending-deliveries", limits.total_pending_deliveries, at_least(1024));
    // Undeliverable entries are evicted once half of the budget is in use, and a quarter is reserved for
    // connections that hold none. A read of the largest message must fit in the remaining quarter.
    let (all, message) = (limits.total_pending_deliveries, limits.max_message_size);
    findings.require("limits.total-pending-deliveries", all.0 / 4 >= message.0, || {
        format!("is {all}, expected at least four times limits.max-message-size, which is {message}")
    });
    // A body is read into memory in full.
    findings.range("limits.admin-body", limits.admin_body, ByteSize(1024)..=ByteSize(1 << 30));
    findings.range("limits.admin-connections", limits.admin_connections, 1..=10_000_000);
    findings.duration("limits.admin-idle", limits.admin_idle, Duration::from_millis(1));
    findings.range("limits.filter-threads", limits.filter_threads, 0..=MAX_THREADS);
    findings.duration("limits.drain-timeout", limits.drain_timeout, Duration::ZERO);
}

/// Validates the expressions of classes, and each binding on its own, then against the preceding ones.
fn bindings(config: &Config, findings: &mut Findings) {
    // Validate with the same table that `serve` uses. Only built-in classes are known here, because the
    // plugin directory has not been read yet.
    let key = hash_key(config).unwrap_or_else(|FileError { key, path, reason }| {
        findings.add(key, format!("cannot be used: {}: {reason}", path.display()));
        None
    });
    let table = Bindings::new(Registry::with_builtins(builtins(key)));
    for (class, section) in &config.extensions {
        if let Err(reason) = weir_filter::NewExpression::check_class_config(class, section.config.as_ref()) {
            findings.add(&format!("extensions.\"{class}\".config"), format!("is invalid: {reason}"));
        }
    }
    let mut check = table.checker();
    let mut seen = HashMap::new();
    for (i, entry) in config.bindings.iter().enumerate() {
        let key = format!("bindings[{i}]");
        for FilterRef { class, config } in &entry.filters {
            findings.config(&format!("{key}.filters.\"{class}\".config"), config.as_ref());
        }
        let binding = match binding_of(entry) {
            Ok(binding) => binding,
            Err(reason) => {
                findings.add(&key, reason.to_owned());
                continue;
            }
        };
        let names = binding.id();
        if let Some(first) = seen.get(&names) {
            let kind = match binding.target {
                _ if binding.required.is_some() => "name",
                Target::Topic(_) => "topic and subscription",
                Target::Pattern(_) => "pattern and subscription",
                Target::Group(_) => "group and subscription",
            };
            let reason = format!("has the same {kind} as bindings[{first}]; remove one of them");
            findings.add(&key, reason);
            continue;
        }
        seen.insert(names, i);
        if let Err(error) = check(binding) {
            findings.add(&key, format!("is invalid: {error}"));
        }
    }
}

#[derive(Default)]
pub(super) struct Findings(Vec<(String, String)>);

impl Findings {
    pub(super) fn add(&mut self, key: &str, reason: String) {
        self.0.push((key.to_owned(), reason));
    }

    pub(super) fn require(&mut self, key: &str, condition: bool, reason: impl FnOnce() -> String) {
        if !condition {
            self.add(key, reason());
        }
    }

    fn within<T: PartialOrd>(
        &mut self,
        key: &str,
        value: &T,
        range: &RangeInclusive<T>,
        show: fn(&T) -> String,
    ) {
        if value < range.start() {
            self.add(key, format!("is {}, expected at least {}", show(value), show(range.start())));
        } else if value > range.end() {
            self.add(key, format!("is {}, expected at most {}", show(value), show(range.end())));
        }
    }

    pub(super) fn range<T: Copy + PartialOrd + Display>(
        &mut self,
        key: &str,
        value: T,
        range: RangeInclusive<T>,
    ) {
        self.within(key, &value, &range, ToString::to_string);
    }

    fn duration(&mut self, key: &str, value: Duration, min: Duration) {
        self.within(key, &value, &(min..=MAX_DURATION), |duration| {
            humantime::format_duration(*duration).to_string()
        });
    }

    /// Checks `text` against Pulsar's name pattern, `[-=:.\w]+`.
    fn name(&mut self, key: &str, text: &str) {
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '=' | ':' | '.' | '_');
        self.require(key, !text.is_empty() && text.chars().all(is_allowed), || {
            format!("is {text:?}, expected letters, digits and -=:. only")
        });
    }

    /// Checks the size of an extension configuration. Its schema is checked once the extension is loaded.
    fn config(&mut self, key: &str, config: Option<&serde_json::Value>) {
        let size = config.map_or(0, |config| config.to_string().len());
        self.require(key, size <= MAX_CONFIG_BYTES, || {
            format!("is {size} bytes as JSON, expected at most {MAX_CONFIG_BYTES}")
        });
    }
}
