use weir_host::{Host, Message, Outcome, Topics, json};

fn main() -> Result<(), weir_host::Error> {
    weir_host::run_child_if_requested();
    let host = Host::builder("data")
        .plugins("plugins") // holds tenant-lister.so
        .configure("demo.TenantLister", json!({"rules": [{"property": "team"}]}))
        .configure("demo.LateFlights", json!({"minutes": 90}))
        .open()?;
    host.register(&std::fs::read("late-flights.wasm")?)?;

    let mut chain = host.chain(["demo.LateFlights"])?;
    let flights = ["75", "95"].map(|delay| Message::new("DL 42").property("delay", delay));
    assert_eq!(chain.evaluate(&flights)?, [Outcome::Reject, Outcome::Accept]);

    let topics = Topics::from_iter([("flights", [("team", "red")]), ("alerts", [("team", "blue")])]);
    let visible = host.lister("demo.TenantLister")?.list(&topics, [("team", "red")])?;
    assert_eq!(visible, ["persistent://public/default/flights"]);
    Ok(())
}
