//! The stock `pulsar-admin` CLI, whose commands make more admin calls than their names suggest.

use weir_tests::artifacts::{self, Form};
use weir_tests::pulsar::{Connection, entry, kind};
use weir_tests::stock::{self, DriverError, Session};

use crate::embedded::offload;

const COMMANDS: &str = include_str!("../../../pulsar/tools/commands.txt");
const CLASS: &str = "demo.LateFlights";

fn check(tool: &mut Session, line: &str) {
    let (command, expected) = line.split_once(" =").unwrap_or((line, "> "));
    let (outcome, printed) = match tool.request(command.trim_end()) {
        Ok(Some(reply)) => ("> ", reply["printed"].clone()),
        Err(DriverError::Error(printed)) => ("! ", printed),
        other => panic!("{line}: {other:?}"),
    };
    let part = expected.strip_prefix(outcome);
    assert!(part.is_some_and(|part| printed.contains(part)), "{line}\n={outcome}{printed}");
}

fn run_all(version: &str) {
    let filter = artifacts::read("late-flights", Form::Component);
    let weir = offload::home().start();
    let mut tool = stock::pulsar_admin(version, &format!("http://{}", weir.admin));
    let _ = weir.register(CLASS, &filter).ok();
    let mut client = Connection::open(weir.pulsar);
    assert_eq!(client.producer("persistent://public/default/old", 1, 1).kind, kind::PRODUCER_SUCCESS);
    for n in 0..35 {
        let message = entry("p", n, &[("delay", &(4 * n).to_string())], &[b'x'; 1024]);
        assert_eq!(client.publish(1, n, &message).kind, kind::SEND_RECEIPT);
    }
    for line in COMMANDS.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        check(&mut tool, line);
    }
}

#[test]
fn pulsar_admin_5_works_unchanged() {
    run_all("5.0.2");
}

mod full {
    use super::*;

    #[test]
    fn pulsar_admin_4_works_unchanged() {
        run_all("4.0.8");
    }
}
