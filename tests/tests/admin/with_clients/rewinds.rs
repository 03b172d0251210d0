//! `--rewind` succeeds only if the rejected messages return, and otherwise says what is left to do.

use weir_tests::artifacts::accepting;
use weir_tests::stock::Client;
use weir_tests::weir::{Home, Weir};

use crate::driver::Driver;
use crate::extensions::instances::run;

/// A subscription `s` whose filter passes `eu`, and then by mistake `us`. The consumer has lost `eu2`.
struct Mistake<'a> {
    weir: &'a Weir,
    client: Driver,
    topic: &'a str,
}

impl<'a> Mistake<'a> {
    fn make(weir: &'a Weir, topic: &'a str, [right, wrong]: [&str; 2]) -> Self {
        let mut client = Driver::start(Client::Python, &weir.service_url());
        run(weir, right).unwrap();
        client.subscribe(topic, "s", "");
        client.publish(topic, "", &["eu1\t.region=eu"]);
        client.consume("s", &["eu1"]);
        // The client groups acknowledgements, and a rewind includes the backlog from before the mistake.
        if !topic.starts_with("non-persistent:") {
            weir.wait_for_backlog(&format!("public/default/{topic}"), "s", 0);
        }
        run(weir, wrong).unwrap();
        client.publish(topic, "", &["eu2\t.region=eu", "us3\t.region=us"]);
        client.consume("s", &["us3"]);
        Self { weir, client, topic }
    }

    fn of_binding(weir: &'a Weir, topic: &'a str) -> Self {
        let commands = ["eu", "us"]
            .map(|region| format!("filter bind --topic {topic} --cel properties.region=='{region}'"));
        Self::make(weir, topic, commands.each_ref().map(String::as_str))
    }

    fn roll_back(&self, options: &str) -> Result<String, String> {
        run(self.weir, &format!("filter rollback --topic {}{options}", self.topic))
    }

    #[track_caller]
    fn assert_listed(&self, text: &str) {
        let printed = self.roll_back(" --rewind").unwrap_err();
        assert!(printed.contains(text) && printed.contains("The rollback itself is done"), "{printed}");
    }
}

#[test]
fn rewind_can_follow_a_rollback_and_never_restores_the_mistake() {
    let weir = Home::new().start();
    let mut mistake = Mistake::of_binding(&weir, "t");
    mistake.roll_back("").unwrap();
    let refusal = mistake.roll_back(" --rewind").unwrap_err();
    assert!(refusal.contains("--to 1 --rewind`") && refusal.contains("--to 2 --rewind`"), "{refusal}");
    assert!(mistake.roll_back(" --to 1 --rewind").unwrap().contains("gets 1 message back"));
    mistake.client.consume("s", &["eu2"]);
    assert!(mistake.roll_back("").unwrap().contains("undoes the rollback that was change 3"));
    assert!(mistake.roll_back(" --rewind").unwrap_err().contains("--to 1 --rewind`"));
}

#[test]
fn whatever_is_not_established_is_listed() {
    let weir = Home::new().start();

    let mut mistake = Mistake::of_binding(&weir, "read");
    mistake.client.run("read\tas=reader\ttopic=read");
    mistake.client.expect("reader", &["us3"]);
    mistake.client.run("close\tas=reader");
    mistake.assert_listed("has had readers");

    let mistake = Mistake::of_binding(&weir, "moved");
    let reset = "/admin/v2/persistent/public/default/moved/subscription/s/resetcursor/1";
    let _ = weir.call("POST", reset, b"").ok();
    mistake.assert_listed("has been moved by a seek");

    Mistake::of_binding(&weir, "non-persistent://public/default/t")
        .assert_listed("its rejected messages are gone");
}

#[test]
fn class_configuration_is_shown_and_can_be_undone_after_a_restart() {
    let weir = Home::new().start();
    let [right, wrong] = ["eu", "us"].map(|region| {
        format!("extension configure weir.Cel {{\"expression\":\"properties.region=='{region}'\"}}")
    });
    assert!(
        run(&weir, "extension rollback weir.Cel --config").unwrap_err().contains("no previous configuration")
    );
    run(&weir, &right).unwrap();
    run(&weir, "filter bind --topic t weir.Cel").unwrap();
    Mistake::make(&weir, "t", [&right, &wrong]).client.run("close\tas=s");

    let weir = weir.stop().0.start();
    assert!(run(&weir, "extension show weir.Cel").unwrap().contains("region=='eu'"));
    assert!(run(&weir, "extension rollback weir.Cel --config").unwrap().contains("rolled back"));
    let restored = weir.get("/weir/v1/extensions/weir.Cel")["config-history"][0]["sha256"].take();
    let restored = restored.as_str().unwrap();
    let repeated =
        run(&weir, &format!("extension rollback weir.Cel --config --to {restored} --rewind")).unwrap();
    assert!(repeated.contains("nothing changed") && repeated.contains("gets 1 message back"), "{repeated}");
    let mut client = Driver::start(Client::Python, &weir.service_url());
    client.subscribe("t", "s", "");
    client.consume("s", &["eu2"]);
    assert!(!run(&weir, "audit -o json").unwrap().contains("region"));

    // A class that is registered again starts without a past.
    let _ = weir.register("demo.A", &accepting("demo.A")).ok();
    run(&weir, "extension configure demo.A {\"a\":1}").unwrap();
    run(&weir, "extension configure demo.A --clear").unwrap();
    run(&weir, "extension remove demo.A").unwrap();
    let _ = weir.register("demo.A", &accepting("demo.A")).ok();
    assert!(weir.get("/weir/v1/extensions/demo.A").get("previous-config").is_none());
}
