//! What the configuration as a whole must hold to, beyond the types of its keys.
//!
//! Each key either has a line here or is one of which any value is right; a test goes through all of them.
//! Upper bounds keep out what nobody means (a pause of a thousand years, a million threads), not what is
//! merely much.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::ops::RangeInclusive;
use std::path::Path;
use std::time::Duration;

use axum::http::Uri;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::LevelFilter;
use weir_extension::{Extensions, MAX_CONFIG_BYTES};
use weir_filter::{Bindings, FilterRef};
use weir_store::Address;

use super::{BindingEntry, ByteSize, Config, Limits, Listen, Offload};

/// The longest time that any key may name: what waits for longer is never missed, and moments further
/// away than some centuries cannot be counted. A year.
const LONGEST: Duration = Duration::from_secs(31_557_600);

/// More threads than this are a slip of the keyboard.
const MOST_THREADS: u64 = 1024;

/// A page of WebAssembly memory: an instance with less cannot be made.
const LEAST_MEMORY: ByteSize = ByteSize(64 << 10);

/// The most that `plugins.max-artifact-size` may say: an artifact is read whole, into memory.
pub(crate) const LARGEST_ARTIFACT: ByteSize = ByteSize(1 << 30);

/// What is wrong with one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Problem {
    /// The key, dotted: `limits.keep-alive`, `bindings[2]`.
    pub(super) key: String,
    /// What it holds and what was expected; follows the key in a sentence.
    pub(super) reason: String,
}

/// Looks at everything, once, at the start: all that is wrong, in the order of `conf/host.toml`.
pub(super) fn problems(config: &Config) -> Vec<Problem> {
    let mut found = Findings::default();
    listen(&config.listen, config.is_gateway(), &mut found);
    paths(config, &mut found);
    folders(config, &mut found);

    let storage = &config.storage;
    found.number("storage.max-entries-per-ledger", storage.max_entries_per_ledger, 1..=u64::MAX);
    // What a topic keeps at least: the open ledger never goes.
    found.size("storage.max-ledger-size", storage.max_ledger_size, ByteSize(1024)..=ByteSize(1 << 40));
    found.span("storage.max-ledger-age", storage.max_ledger_age, Duration::from_millis(1));
    found.span("storage.min-ledger-age", storage.min_ledger_age, Duration::ZERO);
    found.require("storage.min-ledger-age", storage.min_ledger_age <= storage.max_ledger_age, || {
        let [least, most] = [storage.min_ledger_age, storage.max_ledger_age].map(humantime::format_duration);
        format!("is {least}, expected at most storage.max-ledger-age, which is {most}")
    });
    found.span("storage.retention-check", storage.retention_check, Duration::from_millis(10));
    let [keeps_size, keeps_time] =
        [storage.retention_size != Some(ByteSize(0)), storage.retention_time != Some(Duration::ZERO)];
    let keeps_nothing = |other| {
        format!("keeps nothing as long as {other} is 0: a ledger goes for either; \"unlimited\" is no limit")
    };
    found.require("storage.retention-size", !keeps_size || keeps_time, || {
        keeps_nothing("storage.retention-time")
    });
    found.require("storage.retention-time", !keeps_time || keeps_size, || {
        keeps_nothing("storage.retention-size")
    });
    offload(&config.offload, &mut found);
    let broker = &config.broker;
    found.require("broker.cluster", is_name(&broker.cluster), || {
        format!("is {:?}, expected letters, digits and -=:. only", broker.cluster)
    });
    found.number("broker.max-partitions", broker.max_partitions.into(), 1..=1_000_000);
    found.span("broker.withhold-first-pause", broker.withhold_first_pause, Duration::from_millis(1));
    found.span("broker.withhold-longest-pause", broker.withhold_longest_pause, Duration::from_millis(1));
    found.require(
        "broker.withhold-longest-pause",
        broker.withhold_longest_pause >= broker.withhold_first_pause,
        || {
            let [longest, first] =
                [broker.withhold_longest_pause, broker.withhold_first_pause].map(humantime::format_duration);
            format!("is {longest}, expected at least broker.withhold-first-pause, which is {first}")
        },
    );
    found.count("broker.max-withheld", broker.max_withheld, 1..=1_000_000);
    found.number("broker.quarantine-after", broker.quarantine_after.into(), 0..=1_000_000);
    found.count("broker.max-quarantined", broker.max_quarantined, 1..=1_000_000);
    if let Some(ttl) = broker.message_ttl {
        found.span("broker.message-ttl", ttl, Duration::from_secs(1));
    }

    let rocketmq = &config.rocketmq;
    found.require("rocketmq.broker-name", is_name(&rocketmq.broker_name), || {
        format!("is {:?}, expected letters, digits and -=:. only", rocketmq.broker_name)
    });
    found.number("rocketmq.max-queues", rocketmq.max_queues.into(), 1..=65_536);
    let levels = &rocketmq.delay_levels.0;
    found.count("rocketmq.delay-levels", levels.len(), 1..=100);
    levels.iter().for_each(|level| found.span("rocketmq.delay-levels", *level, Duration::from_millis(1)));
    found.number("rocketmq.default-queues", rocketmq.default_queues.into(), 1..=65_536);
    let (default, most) = (rocketmq.default_queues, rocketmq.max_queues);
    found.require("rocketmq.default-queues", default <= most, || {
        format!("is {default}, expected at most rocketmq.max-queues, which is {most}")
    });

    for address in &config.gateway.rocketmq_name_servers {
        found.require("gateway.rocketmq-name-servers", host_and_port(address).is_some(), || {
            format!("holds {address:?}, expected host:port, as in \"10.0.0.7:9876\"")
        });
    }

    let shared = &config.gateway.registrations;
    found.require("gateway.registrations", shared.is_dir() || shared.as_os_str().is_empty(), || {
        format!("is {}, expected a folder that is there: all instances have the same one", shared.display())
    });

    let plugins = &config.plugins;
    found.span("plugins.poll", plugins.poll, Duration::from_millis(10));
    for digest in &plugins.native_sha256 {
        let is_digest = digest.len() == 64 && digest.bytes().all(|b| b.is_ascii_hexdigit());
        found.require("plugins.native-sha256", is_digest, || {
            format!("holds {digest:?}, expected 64 hex digits")
        });
    }
    found.count("plugins.max-native-libraries", plugins.max_native_libraries, 0..=100_000);
    found.size("plugins.max-artifact-size", plugins.max_artifact_size, ByteSize(1024)..=LARGEST_ARTIFACT);
    found.count("plugins.keep-versions", plugins.keep_versions, 0..=1000);
    found.number("plugins.trial-messages", plugins.trial_messages, 0..=1_000_000_000);
    found.number("plugins.trial-minimum", plugins.trial_minimum, 1..=1_000_000_000);
    let (minimum, messages) = (plugins.trial_minimum, plugins.trial_messages);
    found.require("plugins.trial-minimum", messages == 0 || minimum <= messages, || {
        format!("is {minimum}, expected at most plugins.trial-messages, which is {messages}")
    });

    found.require("plugins.replay-share", plugins.replay_share.0 > 0, || {
        "is 0%, expected more: a replay would wait for ever".to_owned()
    });
    found.span("plugins.replay-longest", plugins.replay_longest, Duration::from_secs(1));

    let listing = &config.listing;
    found.config("listing.config", listing.config.as_ref());
    found.count("listing.pattern-max-length", listing.pattern_max_length, 0..=100_000);
    found.count("listing.concurrent-calls", listing.concurrent_calls.get(), 1..=MOST_THREADS);
    found.span("listing.call-timeout", listing.call_timeout, Duration::from_millis(1));
    found.count("listing.max-in-flight", listing.max_in_flight.get(), 1..=1_000_000);
    found.span("listing.pattern-timeout", listing.pattern_timeout, Duration::from_millis(1));
    found.size("listing.memory", listing.memory, ByteSize(1 << 20)..=ByteSize(1 << 40));
    found.span("listing.watch-renewal", listing.watch_renewal, Duration::from_millis(10));
    found.size("listing.watch-memory", listing.watch_memory, ByteSize(0)..=ByteSize(1 << 40));
    found.span("listing.memory-timeout", listing.memory_timeout, Duration::from_millis(1));
    found.count("listing.memory-queue", listing.memory_queue, 0..=1_000_000);
    found.count("listing.max-topics", listing.max_topics, 1..=100_000_000);
    found.count("listing.max-properties", listing.max_properties, 0..=10_000);
    found.count("listing.max-property-length", listing.max_property_length, 1..=1 << 20);

    for (at, rule) in listing.rules.iter().enumerate() {
        let key = &format!("listing.rules[{at}]");
        found.require(key, !rule.properties.is_empty(), || "has no properties".to_owned());
        found.require(key, !rule.properties.contains_key(""), || {
            "has a property without a name, which no client may send".to_owned()
        });
        if let Some(version) = rule.client_version.as_deref().filter(|version| version.contains('*')) {
            found.add(
                key,
                format!("has the client-version {version:?}; expected what versions begin with, and no *"),
            );
        }
        if let Some(first) = listing.rules[..at].iter().position(|first| first.covers(rule)) {
            found.add(key, format!("is never taken: listing.rules[{first}] is, for all that it fits"));
        }
        let (n, most) = (rule.properties.len(), listing.max_properties);
        found.require(key, n <= most, || {
            format!("has {n} properties, expected at most listing.max-properties, which is {most}")
        });
        let lengths = rule.properties.iter().map(|(key, value)| key.len().max(value.len()));
        let (longest, most) = (lengths.max().unwrap_or(0), listing.max_property_length);
        found.require(key, longest <= most, || {
            format!(
                "has {longest} bytes in a property, expected at most listing.max-property-length, which is {most}"
            )
        });
    }

    limits(&config.limits, &mut found);
    if let Err(reason) = log_filter(&config.log.filter) {
        found.add("log.filter", reason);
    }
    for (class, extension) in &config.extensions {
        let key = |name: &str| format!("extensions.\"{class}\".{name}");
        found.span(&key("deadline"), extension.deadline, Duration::from_micros(1));
        // More is not addressed by a component.
        found.size(&key("memory"), extension.memory, LEAST_MEMORY..=ByteSize(4 << 30));
        found.config(&key("config"), extension.config.as_ref());
    }
    bindings(config, &mut found);
    found.0
}

/// What is logged, as `log.filter` writes it.
///
/// # Errors
/// When it is not a level, nor levels by target. A word alone would be taken for a target, of which
/// everything is logged: a level with a slip in it would silence all the rest.
pub(crate) fn log_filter(text: &str) -> Result<EnvFilter, String> {
    let expected =
        "expected a level (error, warn, info, debug, trace, off), or target=level, with commas between";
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
            // A span, of which everything is logged.
            _ if directive.ends_with(']') => continue,
            Some((_, level)) => level,
            None => directive,
        };
        if level.is_empty() || level.parse::<LevelFilter>().is_err() {
            return Err(format!("is {text:?}, of which {directive:?} has no level; {expected}"));
        }
    }
    EnvFilter::try_new(text).map_err(|error| format!("is {text:?}: {error}; {expected}"))
}

fn listen(listen: &Listen, is_gateway: bool, found: &mut Findings) {
    let addresses = [
        ("listen.pulsar", &listen.pulsar),
        ("listen.admin", &listen.admin),
        ("listen.rocketmq-name-server", &listen.rocketmq_name_server),
        ("listen.rocketmq-broker", &listen.rocketmq_broker),
        ("listen.rocketmq-filter-server", &listen.rocketmq_filter_server),
    ];
    let (name_server, broker) = (&listen.rocketmq_name_server, &listen.rocketmq_broker);
    let both = name_server.is_empty() == broker.is_empty();
    found.require("listen.rocketmq-broker", both || is_gateway, || {
        let other = if broker.is_empty() { "is empty" } else { "is set" };
        format!("{other}, and listen.rocketmq-name-server is not; expected both, or neither")
    });
    found.require(
        "listen.rocketmq-filter-server",
        !is_gateway || !listen.rocketmq_filter_server.is_empty(),
        || "is empty, expected host:port, since gateway.rocketmq-name-servers is set".to_owned(),
    );
    let served = addresses.into_iter().filter(|(key, address)| {
        // Without both, RocketMQ is not served.
        !(key.starts_with("listen.rocketmq") && address.is_empty())
    });
    for (key, address) in served {
        found.require(key, host_and_port(address).is_some(), || {
            format!("is {address:?}, expected host:port without a scheme, as in \"127.0.0.1:6650\"")
        });
    }
    for (i, (key, address)) in addresses.iter().enumerate() {
        for (other, taken) in &addresses[..i] {
            if let (Some(own), Some(first)) = (host_and_port(address), host_and_port(taken)) {
                found.require(key, !meet(own, first), || {
                    format!("is {address:?}, which {other} takes already ({taken:?})")
                });
            }
        }
    }
    // The port less two is listened on, too.
    let port = host_and_port(broker).map_or(0, |(_, port)| port);
    found.require("listen.rocketmq-broker", !(1..=2).contains(&port), || {
        format!("has the port {port}, expected one above 2: the port less two is listened on, too")
    });
    if let Some((host, port @ 3..)) = host_and_port(broker).filter(|_| !is_gateway) {
        for (key, address) in addresses {
            let is_taken = host_and_port(address).is_some_and(|own| meet(own, (host, port - 2)));
            found.require(key, !is_taken, || {
                format!("is {address:?}, which listen.rocketmq-broker takes already: it also listens two ports lower")
            });
        }
    }
    found.require("listen.advertised", listen.advertised.is_empty() || is_host(&listen.advertised), || {
        format!("is {:?}, expected host or host:port without a scheme", listen.advertised)
    });
    let both = !listen.token.is_empty() && !listen.token_file.as_os_str().is_empty();
    found.require("listen.token", !both, || {
        "is set, and listen.token-file is too; one of them has to go".to_owned()
    });
    // It comes in a header, after a space.
    found.require("listen.token", listen.token.bytes().all(|b| b.is_ascii_graphic()), || {
        "holds a space, or a character that is not ASCII; no client could send it".to_owned()
    });
}

fn host_and_port(address: &str) -> Option<(&str, u16)> {
    let (host, port) = address.rsplit_once(':')?;
    let without_zone = host.split_once('%').map_or(host, |(ip, _)| ip);
    let is_ip = address.parse::<SocketAddr>().is_ok() || without_zone.parse::<Ipv6Addr>().is_ok();
    (is_ip || is_host_name(host)).then_some((host, port.parse().ok()?))
}

/// A name or an IPv4 address. Resolvers also accept short forms of the latter, such as `127.1`.
fn is_host_name(host: &str) -> bool {
    if host.bytes().all(|b| b.is_ascii_digit() || b == b'.') {
        return host.split('.').count() <= 4 && host.split('.').all(|part| part.parse::<u8>().is_ok());
    }
    host.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'-' | b'_'))
}

/// Whether two listeners cannot both be had. Port 0 is a free one.
fn meet((one, port): (&str, u16), (other, same): (&str, u16)) -> bool {
    let ip = |host: &str| match host.trim_start_matches('[').trim_end_matches(']') {
        "localhost" => Some(IpAddr::V4(Ipv4Addr::LOCALHOST)),
        host => host.parse::<IpAddr>().ok(),
    };
    let everywhere = |host: &str| ip(host).is_some_and(|ip| ip.is_unspecified());
    let equal = match (ip(one), ip(other)) {
        (Some(one), Some(other)) => one == other,
        _ => one == other,
    };
    port == same && port != 0 && (equal || everywhere(one) || everywhere(other))
}

/// `host`, `host:port`, an IPv6 address with or without brackets.
fn is_host(text: &str) -> bool {
    let bracketed = |host: &str| {
        let inside = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
        inside.is_some_and(|inside| inside.parse::<Ipv6Addr>().is_ok())
    };
    let with_port =
        host_and_port(text).is_some_and(|(host, port)| port != 0 && (is_host_name(host) || bracketed(host)));
    with_port || is_host_name(text) || bracketed(text) || text.parse::<Ipv6Addr>().is_ok()
}

/// Refuses paths that would be taken literally although something else was meant.
///
/// `~` is not expanded: it has always named a directory, and expanding it would hide the data stored there.
fn paths(config: &Config, found: &mut Findings) {
    let objects = config.offload.to.strip_prefix("file://").unwrap_or(&config.offload.to);
    let objects = if objects.contains("://") { "" } else { objects };
    for (key, path) in [
        ("listen.token-file", config.listen.token_file.as_path()),
        ("storage.data", &config.storage.data),
        ("offload.to", Path::new(objects)),
        ("offload.credentials-file", &config.offload.credentials_file),
        ("gateway.registrations", &config.gateway.registrations),
        ("plugins.folder", &config.plugins.folder),
    ] {
        let path = path.to_string_lossy();
        let reason = if path.starts_with(['~', '$', '%']) {
            "weir expands neither ~ nor variables; write the full path, or put ./ in front for a directory of that name"
        } else if path.contains("://") {
            "expected a local path, not a URL"
        } else if path.contains(char::is_control) {
            "it holds a control character, such as a line end or a backslash escape"
        } else {
            continue;
        };
        found.add(key, format!("is {path:?}: {reason}"));
    }
}

fn folders(config: &Config, found: &mut Findings) {
    let (data, plugins) = (&config.storage.data, &config.plugins.folder);
    for (key, folder) in [("storage.data", data), ("plugins.folder", plugins)] {
        found.require(key, !folder.as_os_str().is_empty(), || "is empty, expected a folder".to_owned());
        // One that is missing is made.
        found.require(key, !folder.exists() || folder.is_dir(), || {
            format!("is {}, which is a file; expected a folder", folder.display())
        });
    }
    let token_file = &config.listen.token_file;
    found.require("listen.token-file", !token_file.is_dir(), || {
        format!("is {}, which is a folder; expected a file", token_file.display())
    });
    for own in ["store", "extensions"] {
        found.require("plugins.folder", !plugins.starts_with(data.join(own)), || {
            let own = data.join(own);
            format!(
                "is {}, which lies in {}, where weir keeps files of its own",
                plugins.display(),
                own.display()
            )
        });
    }
}

fn offload(offload: &Offload, found: &mut Findings) {
    if !offload.to.is_empty()
        && let Err(error) = offload.to.parse::<Address>()
    {
        found.add("offload.to", format!("is {:?}: {}", error.to, error.reason));
    }
    let is_url = |text: &str| {
        let Ok(url) = text.parse::<Uri>() else { return false };
        let server = url.authority().and_then(|authority| authority.as_str().rsplit('@').next());
        matches!(url.scheme_str(), Some("http" | "https")) && server.is_some_and(is_host)
    };
    found.require("offload.endpoint", offload.endpoint.is_empty() || is_url(&offload.endpoint), || {
        format!("is {:?}, expected http://host:port or https://host:port", offload.endpoint)
    });
    found.require("offload.region", offload.region.bytes().all(|b| b.is_ascii_graphic()), || {
        format!("is {:?}, expected a region, as in \"eu-west-1\"", offload.region)
    });
    found.require("offload.credentials-file", !offload.credentials_file.is_dir(), || {
        format!("is {}, which is a folder; expected a file", offload.credentials_file.display())
    });
    for (key, time) in [("threshold-time", offload.threshold_time), ("deletion-lag", offload.deletion_lag)] {
        found.span(&format!("offload.{key}"), time.unwrap_or_default(), Duration::ZERO);
    }
    found.count("offload.concurrent-topics", offload.concurrent_topics, 1..=MOST_THREADS);
    found.size("offload.cache", offload.cache, ByteSize(1 << 20)..=ByteSize(1 << 40));
    found.span("offload.sweep", offload.sweep, Duration::from_secs(1));
}

/// As Pulsar takes names: `[-=:.\w]+`.
fn is_name(text: &str) -> bool {
    let good = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '=' | ':' | '.' | '_');
    !text.is_empty() && text.chars().all(good)
}

fn limits(limits: &Limits, found: &mut Findings) {
    let at_least = |bytes: u64| ByteSize(bytes)..=ByteSize(1 << 40);
    // Pulsar's frames carry their length in 31 bits, the frame's own head included.
    found.size("limits.max-message-size", limits.max_message_size, ByteSize(1024)..=ByteSize(1 << 30));
    found.count("limits.connections", limits.connections, 1..=10_000_000);
    found.count("limits.handles-per-connection", limits.handles_per_connection, 1..=10_000_000);
    found.span("limits.handshake-timeout", limits.handshake_timeout, Duration::from_millis(1));
    found.span("limits.keep-alive", limits.keep_alive, Duration::from_millis(1));
    found.count("limits.pending-requests", limits.pending_requests, 1..=1_000_000);
    found.size("limits.pending-publish", limits.pending_publish, at_least(1024));
    found.size("limits.pending-output", limits.pending_output, at_least(1024));
    found.size("limits.pending-deliveries", limits.pending_deliveries, at_least(1024));
    found.size("limits.all-deliveries", limits.all_deliveries, at_least(1024));
    // What no consumer can take is put down when half of it is taken, and a quarter is kept for newcomers: a
    // read of the largest message has to fit into the last one.
    let (all, message) = (limits.all_deliveries, limits.max_message_size);
    found.require("limits.all-deliveries", all.0 / 4 >= message.0, || {
        format!("is {all}, expected at least four times limits.max-message-size, which is {message}")
    });
    // A body is read whole, into memory.
    found.size("limits.admin-body", limits.admin_body, ByteSize(1024)..=ByteSize(1 << 30));
    found.count("limits.admin-connections", limits.admin_connections, 1..=10_000_000);
    found.span("limits.admin-idle", limits.admin_idle, Duration::from_millis(1));
    found.count("limits.judging-threads", limits.judging_threads, 0..=MOST_THREADS);
    found.span("limits.drain-timeout", limits.drain_timeout, Duration::ZERO);
}

/// Each binding by itself, then beside those before it.
fn bindings(config: &Config, found: &mut Findings) {
    // The table that `serve` fills in the same way says what it takes. Which classes the drop folder brings is
    // not known yet: those built in are.
    let table = Bindings::new(Extensions::with_builtins(crate::serve::builtins()));
    let mut before = Vec::new();
    for (i, entry) in config.bindings.iter().enumerate() {
        let key = format!("bindings[{i}]");
        for FilterRef { class, config } in entry.filters() {
            found.config(&format!("{key}.filters.\"{class}\".config"), config.as_ref());
        }
        let binding = match entry.binding() {
            Ok(binding) => binding,
            Err(reason) => {
                found.add(&key, reason);
                continue;
            }
        };
        let names = (binding.target.clone(), binding.subscription.clone());
        if let Some(first) = before.iter().position(|(_, known)| *known == names) {
            let (first, _) = &before[first];
            let reason =
                format!("has the {} and the subscription of bindings[{first}]; one has to go", kind(entry));
            found.add(&key, reason);
            continue;
        }
        before.push((i, names));
        if let Err(error) = table.put(binding, []) {
            found.add(&key, format!("is refused: {error}"));
        }
    }
}

fn kind(entry: &BindingEntry) -> &'static str {
    match (&entry.topic, &entry.group) {
        (Some(_), _) => "topic",
        (None, Some(_)) => "group",
        (None, None) => "pattern",
    }
}

#[derive(Default)]
struct Findings(Vec<Problem>);

impl Findings {
    fn add(&mut self, key: &str, reason: String) {
        self.0.push(Problem { key: key.to_owned(), reason });
    }

    fn require(&mut self, key: &str, holds: bool, reason: impl FnOnce() -> String) {
        if !holds {
            self.add(key, reason());
        }
    }

    fn within<T: PartialOrd>(
        &mut self,
        key: &str,
        found: &T,
        range: &RangeInclusive<T>,
        show: fn(&T) -> String,
    ) {
        if found < range.start() {
            self.add(key, format!("is {}, expected at least {}", show(found), show(range.start())));
        } else if found > range.end() {
            self.add(key, format!("is {}, expected at most {}", show(found), show(range.end())));
        }
    }

    fn number(&mut self, key: &str, found: u64, range: RangeInclusive<u64>) {
        self.within(key, &found, &range, ToString::to_string);
    }

    fn count(&mut self, key: &str, found: usize, range: RangeInclusive<u64>) {
        self.number(key, found as u64, range);
    }

    fn size(&mut self, key: &str, found: ByteSize, range: RangeInclusive<ByteSize>) {
        self.within(key, &found, &range, ToString::to_string);
    }

    fn span(&mut self, key: &str, found: Duration, least: Duration) {
        self.within(key, &found, &(least..=LONGEST), |span| humantime::format_duration(*span).to_string());
    }

    /// A configuration for an extension. Its schema is known once the extension is.
    fn config(&mut self, key: &str, config: Option<&serde_json::Value>) {
        let size = config.map_or(0, |config| config.to_string().len());
        self.require(key, size <= MAX_CONFIG_BYTES, || {
            format!("has {size} bytes as JSON, expected at most {MAX_CONFIG_BYTES}")
        });
    }
}
