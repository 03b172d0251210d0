//! Bindings that cover every consumer of a RocketMQ group: by class, tags or SQL92, with pull, POP or gRPC.

use std::time::Duration;

use weir_tests::java::{check_bodies, consume, lines, produce, receive_all, settle};
use weir_tests::weir::{Home, Weir};

use crate::extensions::instances::run;
use crate::extensions::tables;

/// Passes the numbers from 6 on, and fails on a message whose property `n` is no number.
pub(crate) fn bind(weir: &Weir, group: &str, flag: &str) {
    run(weir, &format!("filter bind --group T@{group} --cel int(properties.n)>=6{flag}")).unwrap();
}

/// Checks consumers that pull, and that one which bypasses a binding is logged.
pub(crate) fn check_pulls(weir: &Weir) {
    produce(weir, "5.4.0", "T", "one", &lines(0..10));
    for group in ["tags", "old"] {
        bind(weir, group, "");
    }
    tables::put(weir, "n\n6\n7\n8\n9\n", " --key n").unwrap();
    run(weir, "filter bind --group T@sql --all-consumers --cel (properties.n)in(table('out'))").unwrap();
    bind(weir, "bypassing", " --all-consumers=false");
    for (version, group, kind, expression, expected) in [
        ("5.4.0", "tags", "TAG", "TagA", vec![6, 8]),
        ("5.4.0", "sql", "SQL92", "n < 8", vec![6, 7]),
        ("4.2.0", "old", "TAG", "*", vec![6, 7, 8, 9]),
        ("5.4.0", "bypassing", "TAG", "TagB", vec![1, 3, 5, 7, 9]),
    ] {
        let mut consumer = consume(weir, version, &["T", group, kind, expression]);
        check_bodies(&receive_all(&consumer, expected.len()), expected.into_iter());
        assert_eq!(settle(&mut consumer), [""; 0], "{group}");
    }
    let warnings = Vec::from_iter(weir.log().into_iter().filter(|line| line.contains("set all-consumers")));
    assert!(matches!(&warnings[..], [only] if only.contains("T@bypassing")), "{warnings:?}");

    // A preview covers only the messages that the group's own tag selects.
    let consumer = consume(weir, "5.4.0", &["T", "previewed", "TAG", "TagA"]);
    check_bodies(&receive_all(&consumer, 5), (0..10).step_by(2));
    let line = "filter bind --group T@previewed --all-consumers --cel int(properties.n)";
    let printed = run(weir, &format!("{line}>=6 --dry-run")).unwrap();
    assert!(printed.contains("3 of 5 recent messages would change. 3 would no"), "{printed}");
    assert!(run(weir, &format!("{line}>=9 --strict")).unwrap_err().contains("rejects all"));
    assert!(!is_said_to_be_absent(weir, "previewed"));
    assert!(is_said_to_be_absent(weir, "preveiwed"));
}

/// A group that only has tags gets nothing while it is paused, and loses nothing.
pub(crate) fn check_pause(weir: &Weir, topic: &str) {
    produce(weir, "5.4.0", topic, "one", &lines(0..2));
    let consumer = consume(weir, "5.4.0", &[topic, "paused", "TAG", "TagA"]);
    check_bodies(&receive_all(&consumer, 1), 0..1);
    assert!(
        run(weir, &format!("subscription pause --group {topic}@puased")).unwrap_err().contains("neither")
    );
    run(weir, &format!("subscription pause --group {topic}@paused")).unwrap();
    let witness = consume(weir, "5.4.0", &[topic, "running", "TAG", "TagA"]);
    produce(weir, "5.4.0", topic, "one", &lines(2..6));
    check_bodies(&receive_all(&witness, 3), (0..6).step_by(2));
    assert_eq!(consumer.line_within(Duration::from_secs(1)), None);
    run(weir, &format!("subscription resume --group {topic}@paused")).unwrap();
    check_bodies(&receive_all(&consumer, 2), (2..6).step_by(2));
}

#[test]
fn paused_group_of_the_embedded_broker_keeps_its_messages() {
    check_pause(&Home::new().start(), "P");
}

/// Binds a group with `--strict`, and returns whether the command advises that the group is unknown.
pub(crate) fn is_said_to_be_absent(weir: &Weir, group: &str) -> bool {
    let line = format!("filter bind --group T@{group} --all-consumers --cel true --strict");
    let output = weir.command(&Vec::from_iter(line.split(' ')));
    assert!(output.status.success(), "{output:?}");
    String::from_utf8_lossy(&output.stderr).contains("has no consumer and no offsets")
}

mod full {
    use super::*;

    #[test]
    fn binding_covers_every_consumer_of_the_embedded_broker() {
        let weir = Home::new().start();
        check_pulls(&weir);
    }
}
