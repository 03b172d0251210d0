//! Input files in the encodings that editors and shells produce. Each gives the same result, or an error that
//! names the cause.

use weir_tests::python;
use weir_tests::weir::Home;

use crate::cli::saved_files::{PRODUCE, succeeded, variants, with_file};

#[test]
fn produce_preserves_payloads_from_file() {
    let weir = Home::new().start();
    let consumer = python::start("consume.py", &[&weir.service_url(), "lines", "s"]);
    assert_eq!(consumer.json()["subscribed"], true);
    for (line, cause) in [
        (r#"{"key": "payload-7"}"#, "line 1: the message has no payload"),
        (r#"[{"payload": "a"}, {"payload": "b"}]"#, "found an array"),
    ] {
        let error = String::from_utf8(with_file(&weir, PRODUCE, line.as_bytes()).stderr).unwrap();
        assert!(error.contains(cause), "{error}");
    }
    let lines = r#"{"payload": "grüße"}
        {"payload": {"id": 123456789012345678901234, "a": [0.1234567890123456789012, 1.10, "b c"]}}
        {"payload": null}"#;
    let expected =
        ["grüße", r#"{"id":123456789012345678901234,"a":[0.1234567890123456789012,1.10,"b c"]}"#, "null"];
    for bytes in variants(lines) {
        succeeded(with_file(&weir, PRODUCE, &bytes));
        assert_eq!(expected.map(|_| consumer.json()["payload"].clone()), expected);
    }
    let plain = with_file(&weir, &["produce", "lines", "--file"], b"\xef\xbb\xbfa\r\n\r\nb\r\n");
    assert!(plain.stderr.starts_with(b"weir: line 2 is blank"), "{plain:?}");
    assert_eq!([(); 3].map(|()| consumer.json()["payload"].clone()), ["a", "", "b"]);
}
