//! What users run: the stock Go client, LZ4 batches of 600-byte orders, and a CEL filter on two fields that passes a
//! tenth, or a redaction of two fields. Each round reads the same backlogs with new subscriptions.

use std::net::SocketAddr;
use std::process::Command;

use serde_json::json;
use weir_tests::standalone::Standalone;
use weir_tests::weir::Weir;
use weir_tests::{process, projects, target};

use super::{ROUNDS, create_topic, report};

pub(super) const ORDERS: u32 = 600_000;
pub(super) const ON_PAYLOAD: &str = "payload.region == 'us-west' && payload.priority > 5";
const ON_PROPERTIES: &str = "properties.region == 'us-west' && int(properties.priority) > 5";

/// The seconds that a consumer took, and the CPU seconds of the server that it connected to.
#[derive(Clone, Copy)]
pub(super) struct Cost {
    pub(super) time: f64,
    pub(super) cpu: f64,
}

/// Runs the Go client. `command` may begin with options.
pub(super) fn client(
    command: &str,
    (address, pid): (SocketAddr, u32),
    topic: &str,
    count: u32,
    argument: &str,
) -> Cost {
    let (mut orders, cpu) = (Command::new(target().join("pulsar/go-orders")), process::cpu(pid));
    orders.args(command.split(' ')).args([
        &format!("pulsar://{address}"),
        topic,
        &count.to_string(),
        argument,
    ]);
    let output = projects::succeeded(&orders.output().expect("`make bench-gateway` has built the client"));
    Cost { time: output.trim().parse().expect("a time"), cpu: process::cpu(pid) - cpu }
}

/// Returns whether all targets are met.
pub(super) fn measure(broker: &Standalone, proxy: (SocketAddr, u32), weir: &Weir) -> bool {
    let (direct, gateway) = ((broker.pulsar, broker.pid), (weir.pulsar, weir.pid()));
    let [json, avro, protobuf] = ["json", "avro", "protobuf"].map(|format| {
        let topic = create_topic(broker, "default", format);
        client("publish", direct, &topic, ORDERS, format);
        topic
    });
    let redacted = create_topic(broker, "default", "redacted");
    client("publish", direct, &redacted, ORDERS, "json");
    let fields = json!([
        { "path": "customer.email", "action": "hash" },
        { "path": "customer.street", "action": "keep-last", "count": 4 },
    ]);
    let filters = json!([{ "class": "weir.Redact", "config": { "fields": fields } }]);
    let _ = weir
        .put("/weir/v1/bindings", &json!({ "required": "pii", "topic": redacted, "filters": filters }))
        .ok();
    let allowed = create_topic(broker, "default", "allowed");
    client("publish", direct, &allowed, ORDERS, "json");
    let filters = json!([{ "class": "weir.Redact", "config": { "allow": ["id", "priority", "customer.city", "items[*].sku"] } }]);
    let _ = weir
        .put("/weir/v1/bindings", &json!({ "required": "allow", "topic": allowed, "filters": filters }))
        .ok();
    let round = |round: usize| {
        let scan = |topic: &str, name: &str, expression: &str| {
            let subscription = format!("{name}-{round}");
            weir.bind(topic, &subscription, "weir.Cel", &json!({ "expression": expression }), "withhold");
            client("passed", gateway, topic, ORDERS / 10, &subscription)
        };
        let all =
            |command, route, name: &str| client(command, route, &json, ORDERS, &format!("{name}-{round}"));
        [
            all("parse", direct, "direct"),
            scan(&json, "payload", ON_PAYLOAD),
            scan(&json, "properties", ON_PROPERTIES),
            scan(&avro, "payload", ON_PAYLOAD),
            scan(&protobuf, "payload", ON_PAYLOAD),
            all("all", proxy, "proxy"),
            all("all", gateway, "gateway"),
            client("all", gateway, &redacted, ORDERS, &format!("redacted-{round}")),
            client("all", gateway, &allowed, ORDERS, &format!("allowed-{round}")),
        ]
    };
    let rounds: Vec<_> = (0..=ROUNDS).map(round).collect();
    let each = |figure: fn(&[Cost; 9]) -> f64| rounds[1..].iter().map(figure);
    let results = [
        report("orders, thousands per second", each(|it| f64::from(ORDERS) / 1e3 / it[1].time), ..),
        report("orders, rate relative to a consumer that filters", each(|it| it[0].time / it[1].time), 3.0..),
        report("orders, CPU microseconds for each", each(|it| it[1].cpu * 1e6 / f64::from(ORDERS)), ..),
        report("orders, CPU relative to a filter on properties", each(|it| it[1].cpu / it[2].cpu), ..=1.5),
        report("orders, CPU for Avro relative to JSON", each(|it| it[3].cpu / it[1].cpu), ..=1.0),
        report("orders, CPU for Protobuf relative to JSON", each(|it| it[4].cpu / it[1].cpu), ..=1.0),
        report("orders, unfiltered CPU relative to Pulsar Proxy", each(|it| it[6].cpu / it[5].cpu), ..1.0),
        report(
            "orders, unfiltered thousands per second",
            each(|it| f64::from(ORDERS) / 1e3 / it[6].time),
            ..,
        ),
        report("orders, redacted rate relative to unfiltered", each(|it| it[6].time / it[7].time), 0.7..),
        report("orders, CPU microseconds to redact each", each(|it| it[7].cpu * 1e6 / f64::from(ORDERS)), ..),
        report(
            "orders, CPU for an allow list relative to two rules",
            each(|it| it[8].cpu / it[7].cpu),
            ..=1.2,
        ),
        report(
            "orders, peak resident MiB",
            [weir.peak_resident() as f64 / f64::from(1 << 20)].into_iter(),
            ..,
        ),
    ];
    !results.contains(&false)
}
