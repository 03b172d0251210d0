//! Each subscription type scans the same backlog of JSON [orders](super::orders), with the Go client's default receiver queue
//! unless the row says otherwise.

use serde_json::json;
use weir_tests::process;
use weir_tests::standalone::Standalone;
use weir_tests::weir::Weir;

use super::orders::{ON_PAYLOAD, ORDERS, client};
use super::{ROUNDS, Scan, create_topic, report};

struct Round {
    direct: f64,
    shared: Scan,
    large_queue: Scan,
    exclusive: Scan,
    failover: Scan,
    by_key: Scan,
}

/// Returns whether all targets are met.
pub(super) fn measure(broker: &Standalone, weir: &Weir) -> bool {
    let (direct, gateway) = ((broker.pulsar, broker.pid), (weir.pulsar, weir.pid()));
    let topic = create_topic(broker, "default", "types");
    client("publish", direct, &topic, ORDERS, "json");
    let round = |round: usize| {
        let scan = |kind: &str, queue: u32| {
            let (subscription, before) = (format!("{kind}-{queue}-{round}"), process::cpu(broker.pid));
            weir.bind(&topic, &subscription, "weir.Cel", &json!({ "expression": ON_PAYLOAD }), "withhold");
            let command = format!("-type {kind} -queue {queue} passed");
            let cost = client(&command, gateway, &topic, ORDERS / 10, &subscription);
            Scan { time: cost.time, cpu: cost.cpu, broker_cpu: process::cpu(broker.pid) - before }
        };
        Round {
            direct: client("-type Shared parse", direct, &topic, ORDERS, &format!("direct-{round}")).time,
            shared: scan("Shared", 1000),
            large_queue: scan("Shared", 10_000),
            exclusive: scan("Exclusive", 1000),
            failover: scan("Failover", 1000),
            by_key: scan("Key_Shared", 1000),
        }
    };
    let rounds = Vec::from_iter((0..=ROUNDS).map(round));
    let each = |figure: fn(&Round) -> f64| rounds[1..].iter().map(figure);
    let results = [
        report("Shared, thousands per second", each(|it| f64::from(ORDERS) / 1e3 / it.shared.time), ..),
        report("Shared, CPU microseconds for each", each(|it| it.shared.cpu * 1e6 / f64::from(ORDERS)), ..),
        report(
            "Shared, rate relative to a queue of 10,000",
            each(|it| it.large_queue.time / it.shared.time),
            0.9..,
        ),
        report(
            "Shared, rate relative to a consumer that filters",
            each(|it| it.direct / it.shared.time),
            3.0..,
        ),
        report(
            "Shared, the broker's CPU relative to Exclusive",
            each(|it| it.shared.broker_cpu / it.exclusive.broker_cpu),
            ..=1.2,
        ),
        report("Shared, rate relative to Exclusive", each(|it| it.exclusive.time / it.shared.time), ..),
        report("Failover, rate relative to Exclusive", each(|it| it.exclusive.time / it.failover.time), ..),
        report("Key_Shared, rate relative to Exclusive", each(|it| it.exclusive.time / it.by_key.time), ..),
    ];
    !results.contains(&false)
}
