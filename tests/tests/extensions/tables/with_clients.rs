//! Lookup tables on the embedded broker, and on instances that share their state.

use std::fs;

use serde_json::json;
use weir_tests::stock::Client;
use weir_tests::wait;
use weir_tests::weir::{Home, Weir};

use crate::driver::Driver;
use crate::extensions::instances::{run, wait_for_readiness};
use crate::extensions::tables::{assert_refused, files, put};

const BIND: &str = "filter bind --topic t --subscription s --cel (properties.id)in(table('out'))";

fn bind(weir: &Weir) {
    weir.bind("t", "s", "weir.Cel", &json!({"expression": "!(properties.id in table('out'))"}), "deliver");
}

fn publish(client: &mut Driver, ids: &[&str]) {
    client.publish("t", "\tbatch=10", &Vec::from_iter(ids.iter().map(|id| format!("{id}\t.id={id}"))));
}

#[track_caller]
fn expect_paused(weir: &Weir, client: &mut Driver) {
    wait::until("delivery to pause", || match weir.stats("public/default/t") {
        stats if stats["subscriptions"]["s"]["paused"].is_object() => Ok(()),
        stats => Err(stats),
    });
    client.expect_paused("s", "t");
}

#[test]
fn each_version_applies_at_once_and_survives_a_restart() {
    let weir = Home::new().set("plugins.keep-versions=2").start();
    assert_refused(run(&weir, BIND), "the table out does not exist");
    assert_refused(put(&weir, "id\n1\n", ""), "--key");
    put(&weir, "\u{feff}Opted out;\r\nID;since\r\n007;May\r\n8;June\r\n", " --key id").unwrap();
    bind(&weir);
    let mut python = Driver::start(Client::Python, &weir.service_url());
    python.subscribe("t", "all", "");
    python.subscribe("t", "s", "");
    publish(&mut python, &["007", "7", "8", "9"]);
    python.consume("s", &["7", "9"]);
    let first = weir.get("/weir/v1/tables/out")["active"]["sha256"].clone();

    let preview = put(&weir, "id,since\n8,June\n9,July\n", " --dry-run").unwrap();
    assert!(preview.contains("2 of 4 recent messages would change"), "{preview}");
    assert!(
        put(&weir, "id,since\n8,June\n9,July\n", "").unwrap().starts_with("replaced the table out: 2 rows")
    );
    publish(&mut python, &["9", "007"]);
    python.consume("s", &["007"]);
    python.expect("all", &["007"]);
    let id = python.run("identify\tpayload=007")["id"].clone();
    let why = run(&weir, &format!("message why t {id} -s s")).unwrap();
    assert!(why.contains(&format!("used version {:.8} of the table out", first.as_str().unwrap())), "{why}");
    assert!(why.contains("lacks the key \"007\""), "{why}");
    assert!(run(&weir, "table get out 9").unwrap().contains("July"));
    assert_refused(run(&weir, "table get out 007"), "no row");
    let tried = run(&weir, "try --topic t --cel (properties.id)in(table('out'))").unwrap();
    assert!(tried.contains("3 accepted, 3 rejected"), "{tried}");
    weir.wait_for_backlog("public/default/t", "s", 0);

    let weir = weir.kill().start();
    run(&weir, "table rollback out").unwrap();
    assert_eq!(weir.get("/weir/v1/tables/out")["active"]["sha256"], first);
    let mut python = Driver::start(Client::Python, &weir.service_url());
    python.subscribe("t", "s", "");
    publish(&mut python, &["007", "last"]);
    // The acknowledgements may not have been stored before the crash.
    while python.receive("s")["payload"] != "last" {}
    assert_refused(run(&weir, "table remove out"), "in use by the binding of");
    for n in 0..5 {
        let _ = weir.call("PUT", "/weir/v1/tables/out", format!("id,since\n8,{n}\n").as_bytes()).ok();
    }
    let contents = weir.home().data().join("extensions/table-contents");
    assert_eq!(files(&contents), 3);
    run(&weir, "filter unbind --topic t --subscription s").unwrap();
    run(&weir, "table remove out").unwrap();
    assert_eq!(files(&contents), 0);
    let audit = weir.get("/weir/v1/audit?target=out").to_string();
    assert!(["table.put", "table.rollback", "table.remove"].iter().all(|it| audit.contains(it)), "{audit}");
}

/// The binding's failure policy is `deliver`.
#[test]
fn an_expired_or_damaged_table_pauses_until_it_is_put_again() {
    let weir = Home::new().start();
    put(&weir, "id\n1\n", " --key id --max-age 1s").unwrap();
    bind(&weir);
    let check = |weir: &Weir, problem: &str, options: &str| {
        wait::until(problem, || {
            Some(weir.metric("weir_table_unusable{table=\"out\"}")).filter(|it| *it == 1).ok_or("usable")
        });
        let mut python = Driver::start(Client::Python, &weir.service_url());
        python.subscribe("t", "s", "");
        publish(&mut python, &["1", "2"]);
        expect_paused(weir, &mut python);
        wait::until("the item", || match weir.get("/weir/v1/overview")["attention"].to_string() {
            items if items.contains("unusable-table") && items.matches(problem).count() == 2 => Ok(()),
            items => Err(items),
        });
        assert!(put(weir, "id\n1\n", options).unwrap().starts_with("renewed"));
        python.consume("s", &["2"]);
        weir.wait_for_backlog("public/default/t", "s", 0);
    };
    check(&weir, "maximum age", " --max-age none");
    let (home, _) = weir.stop();
    for file in fs::read_dir(home.data().join("extensions/table-contents")).unwrap() {
        fs::write(file.unwrap().path(), "").unwrap();
    }
    check(&home.start(), "damaged", "");
}

#[test]
fn an_instance_that_restarts_without_the_store_does_not_use_its_old_version() {
    let directory = tempfile::tempdir().unwrap();
    let (state, link) = (directory.path().join("state"), directory.path().join("link"));
    fs::create_dir(&state).unwrap();
    std::os::unix::fs::symlink(&state, &link).unwrap();
    let [a, b] =
        [&state, &link].map(|path| Home::new().set(&format!("gateway.state={}", path.display())).start());
    put(&a, "id\n1\n2\n", " --key id").unwrap();
    bind(&a);
    let (b, _) = b.stop();
    put(&a, "id\n1\n", "").unwrap();
    fs::remove_file(&link).unwrap();
    fs::write(&link, "").unwrap();
    let b = b.try_listen().unwrap();
    wait_for_readiness(&b, "has not loaded the shared state since it started");
    fs::remove_file(&link).unwrap();
    std::os::unix::fs::symlink(&state, &link).unwrap();
    let mut python = Driver::start(Client::Python, &b.service_url());
    python.subscribe("t", "s", "");
    publish(&mut python, &["1", "2"]);
    python.consume("s", &["2"]);
}
