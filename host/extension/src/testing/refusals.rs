//! Tests that each kind of invalid artifact has its own error message.

use super::{Bench, guest, text};
use crate::artifact::{Limits, sniff};

#[track_caller]
fn refused(bench: &Bench, bytes: &[u8], because: &str) {
    let error =
        bench.component(bytes, Limits::default()).err().expect("the artifact should be rejected").to_string();
    assert!(error.contains(because), "{error}");
    assert!(error.len() < 600 && !error.contains('\n'), "expected a short single-line message: {error}");
}

#[test]
fn each_invalid_component_has_its_own_error() {
    let bench = Bench::new();
    let even = guest("even.wasm");
    refused(&bench, b"", "the file is empty");
    refused(&bench, &even[..even.len() / 2], "the file is truncated");
    refused(&bench, b"<!DOCTYPE html><title>404</title>", "HTML page");
    refused(&bench, &text("core-module"), "core WebAssembly module");
    refused(&bench, &text("wrong-world"), "exports acme:calculator/sums@1.0.0; expected weir:extension/meta");
    refused(&bench, &text("contract-2"), "built for contract version 2.0.0, but this host supports 1.x");
    refused(
        &bench,
        &text("describes-another-contract"),
        "built for contract version 2.0, but this host supports 1.x",
    );
    refused(&bench, &text("describes-no-json"), "description is invalid");
    refused(&bench, &text("traps-in-describe"), "describe failed (trap)");
    refused(&bench, &text("loops-in-describe"), "describe did not return within 1 s");
    refused(
        &bench,
        &text("unknown-import"),
        "imports \"acme:secrets/vault@1.0.0\", which weir does not provide",
    );
    refused(&bench, &guest("even.so"), "native library");
    // A section with an unknown id.
    refused(&bench, b"\0asm\x0d\0\x01\0\x7f\0", "not a valid component");
}

/// Without section headers, only the ELF header determines the minimum length.
#[test]
fn elf_file_ending_inside_its_header_is_truncated() {
    let mut head = guest("even.so")[..64].to_vec();
    // Zero the offset, entry size and count of the section headers.
    [40..48, 58..62].into_iter().for_each(|headers| head[headers].fill(0));
    assert!(sniff(&head).is_ok());
    let refused = sniff(&head[..63]).unwrap_err().to_string();
    assert_eq!(refused, "the file is truncated: it ends at byte 63, but its headers end at byte 64");
}

#[test]
fn invalid_responses_and_failing_configure_are_call_failures() {
    use crate::filter::BrokeKind;
    use crate::message::Messages;
    let bench = Bench::new();
    for name in ["answers-too-short", "answers-an-unknown-verdict"] {
        let patient = Limits { deadline: std::time::Duration::from_secs(60), ..Limits::default() };
        let loaded = bench.component(&text(name), patient).unwrap();
        let (mut filter, fields) = super::filter(&*loaded, "{}").unwrap();
        let mut messages = Messages::new(fields);
        messages.row();
        messages.row();
        assert_eq!(super::judge(&mut *filter, &messages).unwrap_err().kind, BrokeKind::BadAnswer, "{name}");
    }
    for (name, kind) in [("loops-in-configure", BrokeKind::Deadline), ("traps-in-configure", BrokeKind::Trap)]
    {
        let loaded = bench.component(&text(name), Limits::default()).unwrap();
        assert_eq!(loaded.configure("{}").unwrap_err().kind, kind);
    }
}
