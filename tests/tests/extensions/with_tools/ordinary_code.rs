//! Filters as their authors would write them: with a library, an unbounded cache, the current time and a named time zone.
//!
//! The expected messages are those that the same code selects in its language's own runtime.

mod full {
    use std::fs;
    use std::time::UNIX_EPOCH;

    use serde_json::{Value, json};
    use weir_tests::projects::{Project, succeeded};
    use weir_tests::python;
    use weir_tests::weir::Home;

    const CLASS: &str = "ordinary.Filter";

    /// The cache keeps 240 kB for each shop. The first half of the orders has few shops, which keep an instance near the
    /// default memory limit. Each later one is of another shop, which takes several times that limit.
    const ORDERS: usize = 2400;

    const FEW_SHOPS: usize = 180;

    const ZONES: [&str; 5] =
        ["Asia/Shanghai", "Europe/Berlin", "America/New_York", "Australia/Lord_Howe", "Asia/Kolkata"];

    /// Returns orders in JSON. A third have expired an hour ago, and the last one is wanted.
    fn orders() -> Vec<String> {
        let now = UNIX_EPOCH.elapsed().unwrap().as_secs();
        let order = |n: usize| {
            let placed = format!("2026-{:02}-{:02}T{:02}:45:00Z", 1 + n / 7 % 12, 1 + n % 28, n % 23);
            let expires = if n.is_multiple_of(3) { now - 3600 } else { now + 3600 };
            let shop = if n < ORDERS / 2 { n % FEW_SHOPS } else { n };
            json!({"shop": shop.to_string(), "zone": ZONES[n % 5], "placed": placed, "expires": expires})
        };
        let last = json!({"shop": "last", "zone": ZONES[0], "placed": "2026-01-01T02:00:00Z", "expires": now + 3600});
        (0..ORDERS).map(order).chain([last]).map(|order| order.to_string()).collect()
    }

    /// `install` adds the library to the project, and `outside` prints the lines of `orders.jsonl` that the rule selects.
    fn check(language: &str, install: &str, outside: &str) {
        let project = Project::guest_sources(language, "ordinary");
        let shell = |script| succeeded(&project.command("sh").args(["-ec", script]).output().unwrap());
        shell(install);
        succeeded(&project.weir(&["build", "--no-samples", "--strict"]));

        let orders = orders();
        fs::write(project.path("orders.jsonl"), orders.join("\n") + "\n").unwrap();
        let selected = shell(outside);
        let expected = Vec::from_iter(selected.lines());
        assert!((ORDERS / 4..ORDERS / 2).contains(&expected.len()), "{} are selected", expected.len());
        assert_eq!(expected.last().copied(), orders.last().map(String::as_str));

        let weir = Home::new().start();
        succeeded(&weir.command(&["extension", "register", &project.artifact("wasm")]));
        weir.bind("t", "s", CLASS, &Value::Null, "withhold");
        let consumer = python::start("consume.py", &[&weir.service_url(), "t", "s"]);
        assert_eq!(consumer.json()["subscribed"], true);
        let mut producer = python::start("produce.py", &[&weir.service_url(), "t", "--batch", "20"]);
        for order in &orders {
            producer.send(&json!({"payload": order}).to_string());
        }
        producer.rest();
        for order in expected {
            assert_eq!(consumer.json()["payload"], order);
        }
        weir.wait_for_backlog("public/default/t", "s", 0);
        assert_eq!(consumer.rest(), Vec::<Value>::new());

        let failed_calls = &weir.extension(CLASS).unwrap()["counts"]["broken-calls"];
        assert!(failed_calls["memory"].as_u64() > Some(0), "the memory was never full: {failed_calls}");
    }

    #[test]
    fn python_filter_selects_what_python_does() {
        let install = "python3 -m venv .venv; .venv/bin/pip install --quiet -r requirements.txt";
        check("python", install, ".venv/bin/python outside.py");
    }

    #[test]
    fn typescript_filter_selects_what_node_does() {
        let install = "npm install --no-audit --no-fund moment@2.31.0 moment-timezone@0.6.6";
        check("typescript", install, "node_modules/.bin/tsx outside.ts");
    }

    #[test]
    fn go_filter_selects_what_go_does() {
        check("go", "go get github.com/golang-jwt/jwt/v5@v5.5.0", "go run ./outside");
    }
}
