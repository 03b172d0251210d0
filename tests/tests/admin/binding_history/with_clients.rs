//! Rollbacks and promotions, with a stock consumer.

use weir_tests::artifacts::{accepting, trapping};
use weir_tests::stock::Client;
use weir_tests::wait;
use weir_tests::weir::Home;

use crate::cli::operator_commands::with_clients::Site;
use crate::driver::Driver;
use crate::extensions::instances::run;

pub(crate) fn check_recovery(site: &Site) {
    let topic = site.create_partitioned("orders");
    let mut client = Driver::start(Client::Python, &site.weir.service_url());
    let which = format!("--topic {topic} -s s");
    let bind = |expression: &str| site.run(&format!("filter bind {which} --cel {expression}"), 0);
    site.refuses(&format!("filter rollback {which}"), "no recorded change");
    assert!(bind("properties.region=='eu'").ends_with("(created)\n"));
    assert!(bind("properties.region=='eu'").ends_with("(unchanged)\n"));
    client.subscribe(&topic, "s", "");
    let publish = |client: &mut Driver, messages: [&str; 2]| {
        client.publish(&topic, "", &messages.map(|name| format!("{name}\tkey=k\t.region={}", &name[..2])));
    };
    publish(&mut client, ["us1", "eu2"]);
    client.consume("s", &["eu2"]);
    // The client groups acknowledgements, and a rewind includes the backlog from before the mistake.
    client.run("close\tas=s");
    client.subscribe(&topic, "s", "");
    let replaced = bind("properties.region=='us'");
    assert!(replaced.contains("(replaced)") && replaced.contains("region=='eu'"), "{replaced}");
    publish(&mut client, ["eu3", "us4"]);
    client.consume("s", &["us4"]);
    client.run("close\tas=s");

    let recover = |client: &mut Driver, missed: &str| {
        let printed = site.run(&format!("filter rollback {which}"), 0);
        let commands = Vec::from_iter(printed.lines().filter_map(|line| line.strip_prefix("  weir ")));
        assert!(commands.len() == 1 && printed.contains("still retains those messages"), "{printed}");
        wait::until("the rewind", || run(&site.weir, &commands[0].replace('\'', "")));
        client.subscribe(&topic, "s", "");
        client.consume("s", &[missed]);
        publish(client, ["us-marker", "eu-marker"]);
        client.consume("s", &["eu-marker"]);
    };
    recover(&mut client, "eu3");

    // The command must not skip a message that is older than the change and still unacknowledged.
    client.run("close\tas=s");
    publish(&mut client, ["eu5", "us6"]);
    bind("properties.region=='us'");
    recover(&mut client, "eu5");

    site.run(&format!("filter unbind {which}"), 0);
    site.run(&format!("filter rollback {which} --to 2"), 0);
    site.refuses(&format!("filter rollback {which} --to 2"), "already in that state");
    site.refuses(&format!("filter rollback {which} --to 7"), "no recorded change after number 7");
    let history = site.json(&format!("filter history {which}"));
    let expressions = history
        .as_array()
        .unwrap()
        .iter()
        .map(|it| it["after"]["filters"][0]["config"]["expression"].as_str());
    let (eu, us) = (Some("properties.region=='eu'"), Some("properties.region=='us'"));
    assert_eq!(Vec::from_iter(expressions), [eu, us, eu, us, eu, None, us]);

    // A subscription that is younger than the change may have started anywhere.
    site.run(&format!("filter bind --topic {topic} -s late --cel false"), 0);
    client.subscribe(&topic, "late", "");
    let printed = run(&site.weir, &format!("filter rollback --topic {topic} -s late --rewind")).unwrap_err();
    assert!(printed.contains("--to earliest") && !printed.contains("done:"), "{printed}");
}

#[test]
fn promoting_a_stopped_candidate_warns() {
    let weir = Home::new().start();
    let _ = weir.register("demo.A", &accepting("demo.A")).ok();
    let _ = weir.call("PUT", "/weir/v1/extensions/demo.A?shadow=true", &trapping("demo.A")).ok();
    run(&weir, "filter bind --topic t demo.A").unwrap();
    let mut client = Driver::start(Client::Python, &weir.service_url());
    client.subscribe("t", "s", "");
    wait::until("the candidate to be stopped", || {
        client.publish("t", "", &["m"; 50]);
        client.expect("s", &["m"; 50]);
        let state = weir.get("/weir/v1/extensions/demo.A/diff")["state"].to_string();
        if state.contains("stopped") { Ok(()) } else { Err(state) }
    });
    let printed = run(&weir, "extension promote demo.A").unwrap();
    assert!(printed.contains("warning: weir had stopped the candidate"), "{printed}");
}

mod full {
    #[test]
    fn embedded_rollback_prints_the_command_that_recovers_messages() {
        super::check_recovery(&super::Site::embedded());
    }
}
