//! `weir filter bind --dry-run` and the warnings of a plain bind.

use serde_json::{Value, json};
use weir_tests::stock::Client;
use weir_tests::wait;

use crate::cli::operator_commands::with_clients::Site;
use crate::driver::Driver;

fn counts(result: &Value) -> [u64; 4] {
    ["messages", "accepted", "rejected", "failed"].map(|name| result[name].as_u64().unwrap())
}

pub(crate) fn check(site: &Site) {
    let mut client = Driver::start(Client::Python, &site.weir.service_url());
    let topic = site.create_partitioned("orders");
    let order = |n: usize| format!("{{\"priority\":{n}}}\t.region={}", ["us", "eu"][n % 2]);
    client.publish(&format!("{topic}-partition-1"), "", &["{}\t.region=eu", "{}\t.region=us"]);
    client.publish(&format!("{topic}-partition-0"), "\tbatch=5", &(0..10).map(order).collect::<Vec<_>>());

    let (bind, cel) = (format!("filter bind --topic {topic} -s s"), "--cel payload.priority>7");
    let sql = |expression| format!("weir.Sql92 --config {}", json!({ "expression": expression }));
    let text = site.run(&format!("{bind} {cel} --dry-run"), 0);
    assert!(
        text.starts_with("2 of 12 recent messages would pass, and 2 would fail and be withheld"),
        "{text}"
    );
    assert!(text.contains("weir.Cel fails on 2 messages") && text.contains("priority"), "{text}");
    assert_eq!(counts(&site.json(&format!("{bind} {cel} --dry-run -n 3"))), [3, 2, 1, 0]);
    let by_pattern = site.json(&format!("filter bind --pattern {}/ord.* {cel} --dry-run", site.namespace));
    assert_eq!(counts(&by_pattern), [12, 2, 8, 2]);

    let steps = |preview: &Value| [preview, &preview["filters"][0], &preview["filters"][1]].map(counts);
    let chain = site.json(&format!("{bind} {} {cel} --dry-run", sql("region='eu'")));
    assert_eq!(steps(&chain), [[12, 1, 10, 1], [12, 6, 6, 0], [6, 1, 4, 1]]);
    let failure = "weir.Cel in its binding would newly fail on 1 of the recent messages (12)";
    assert_eq!(chain["warnings"], json!([format!("subscription s of {topic}: {failure}")]));

    site.refuses(&format!("filter bind --topic {topic}x {cel} --dry-run"), "does not exist");
    assert_eq!(site.json("filter list"), json!([]));

    let warning = "weir: warning: the binding rejects all of the recent messages (12)\n\
                   weir: advice: a filter reads the property \"regoin\", but none of the recent messages (12) has it\n";
    // On a busy machine, the command may stop waiting for the check.
    wait::until(warning, || match warnings(site, &format!("{bind} {}", sql("regoin='eu'"))) {
        text if text.contains(warning) => Ok(()),
        text => Err(text),
    });
    assert!(!warnings(site, &format!("{bind} {} {cel}", sql("region='eu'"))).contains("warning"));
    client.subscribe(&topic, "s", "");
    client.expect("s", &[r#"{"priority":9}"#]);
}

/// Returns the standard error of a command that succeeds.
#[track_caller]
fn warnings(site: &Site, line: &str) -> String {
    let output = site.weir.command(&line.split(' ').collect::<Vec<_>>());
    assert!(output.status.success(), "{line}: {output:?}");
    String::from_utf8(output.stderr).unwrap()
}

mod full {
    #[test]
    fn embedded_binding_is_previewed_and_checked() {
        super::check(&super::Site::embedded());
    }
}
