//! Class filters with stock RocketMQ consumers, covering real client versions that upload the filter and
//! those that do not.

use base64::Engine as _;
use serde_json::Value;
use weir_tests::artifacts::{self, Form};
use weir_tests::java::{check_bodies, consume, lines, produce, receive_all, wait_until_committed};
use weir_tests::weir::{Home, Weir};

/// Writes a component as a base64 file for a client to upload, and returns the driver argument.
fn source(weir: &Weir, name: &str) -> String {
    let component = artifacts::read(name, Form::Component);
    let path = weir.home().directory().join(format!("{name}.base64"));
    std::fs::write(&path, base64::prelude::BASE64_STANDARD.encode(component)).unwrap();
    format!("source={}", path.display())
}

/// Returns the scope, form and checksum of each extension that a consumer group has registered.
fn group_extensions(weir: &Weir) -> Vec<[String; 3]> {
    let all = weir.get("/weir/v1/extensions");
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    let own = all.as_array().unwrap().iter().filter(|extension| extension["scope"].is_string());
    own.map(|extension| ["scope", "form", "crc32"].map(|name| text(&extension[name]))).collect()
}

#[track_caller]
fn check_version(version: &str) {
    let weir = Home::new().start();
    let (odd, even) = (source(&weir, "odd"), source(&weir, "even"));
    produce(&weir, version, "T", "one", &lines(0..20));
    let class = ["CLASS", "demo.Swap"];
    let mut first = consume(&weir, version, &[&["T", "odd"][..], &class, &[&odd]].concat());
    let second = consume(&weir, version, &[&["T", "even"][..], &class, &[&even]].concat());
    check_bodies(&receive_all(&first, 10), (0..20).filter(|n| n % 2 == 1));
    check_bodies(&receive_all(&second, 10), (0..20).filter(|n| n % 2 == 0));
    let crc32 = |name| artifacts::crc32(&artifacts::read(name, Form::Component));
    let registered = [("T@even", "even"), ("T@odd", "odd")]
        .map(|(scope, name)| [scope.to_owned(), "component".to_owned(), crc32(name)]);
    assert_eq!(group_extensions(&weir), registered);

    // Both consumers are long-polling by now, so new messages are evaluated on arrival.
    produce(&weir, version, "T", "one", &lines(20..30));
    check_bodies(&receive_all(&first, 5), (20..30).filter(|n| n % 2 == 1));
    check_bodies(&receive_all(&second, 5), (20..30).filter(|n| n % 2 == 0));

    wait_until_committed(&weir, "odd", "T");
    // The consumer commits its offsets on exit. Its filter stays registered and applies to group members that
    // cannot upload one.
    first.end_input();
    assert_eq!(first.line(), None);
    drop(second);
    let weir = weir.stop().0.start();
    assert_eq!(group_extensions(&weir), registered);
    produce(&weir, version, "T", "one", &lines(30..40));
    let newer = consume(&weir, "5.4.0", &[&["T", "odd"][..], &class, &[&even]].concat());
    check_bodies(&receive_all(&newer, 5), (30..40).filter(|n| n % 2 == 1));
}

#[test]
fn client_4_2_uses_uploaded_filter() {
    check_version("4.2.0");
}

#[test]
fn client_without_upload_uses_installed_class() {
    let version = "5.4.0";
    let weir = Home::new().start();
    let odd = artifacts::read("odd", Form::Component);
    produce(&weir, version, "T", "one", &lines(0..10));
    let path = weir.home().directory().join("Source.java");
    std::fs::write(&path, "package demo; public class Swap { }").unwrap();
    let source = format!("source={}", path.display());
    let consumer = consume(&weir, version, &["T", "G", "CLASS", "demo.Swap", &source]);
    // Pulls wait until the class is registered.
    weir_tests::wait::until("the consumer to wait for its filter", || {
        match weir.metric("weir_rocketmq_unfiltered_pulls") {
            0 => Err("no pull is waiting"),
            _ => Ok(()),
        }
    });
    let _ = weir.register("demo.Swap", &odd).ok();
    check_bodies(&receive_all(&consumer, 5), (0..10).filter(|n| n % 2 == 1));
}

mod full {
    use super::*;

    #[test]
    fn client_4_9_uses_uploaded_filter() {
        check_version("4.9.8");
    }

    #[test]
    fn client_5_1_uses_uploaded_filter() {
        check_version("5.1.0");
    }
}
