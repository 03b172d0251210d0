//! Tests that each kind of invalid artifact has its own error message.

use weir_guests::guest;

use super::{LoaderFixture, wat_component};
use crate::artifact::sniff;
use crate::limits::Limits;

#[track_caller]
fn assert_rejected(fixture: &LoaderFixture, bytes: &[u8], expected: &str) {
    let error = fixture
        .component(bytes, Limits::default())
        .err()
        .expect("the artifact should be rejected")
        .to_string();
    assert!(error.contains(expected), "{error}");
    assert!(error.len() < 600 && !error.contains('\n'), "expected a short single-line message: {error}");
}

#[test]
fn each_invalid_component_has_its_own_error() {
    let fixture = LoaderFixture::new();
    let even = guest("even.wasm");
    assert_rejected(&fixture, b"", "the file is empty");
    assert_rejected(&fixture, &even[..even.len() / 2], "the file is truncated");
    assert_rejected(&fixture, b"<!DOCTYPE html><title>404</title>", "HTML page");
    assert_rejected(&fixture, &wat_component("core-module"), "core WebAssembly module");
    assert_rejected(
        &fixture,
        &wat_component("wrong-world"),
        "exports acme:calculator/sums@1.0.0; expected weir:extension/meta",
    );
    assert_rejected(
        &fixture,
        &wat_component("contract-2"),
        "built for contract version 2.0.0, but this host supports 1.x",
    );
    assert_rejected(
        &fixture,
        &wat_component("describes-another-contract"),
        "built for contract version 2.0, but this host supports 1.x",
    );
    assert_rejected(&fixture, &wat_component("describes-no-json"), "description is invalid");
    assert_rejected(&fixture, &wat_component("traps-in-describe"), "describe failed (trap)");
    assert_rejected(&fixture, &wat_component("loops-in-describe"), "describe did not return within 1 s");
    assert_rejected(
        &fixture,
        &wat_component("unknown-import"),
        "imports \"acme:secrets/vault@1.0.0\", which weir does not provide",
    );
    assert_rejected(&fixture, &guest("even.so"), "native library");
    // A section with an unknown id.
    assert_rejected(&fixture, b"\0asm\x0d\0\x01\0\x7f\0", "not a valid component");
}

/// Without section headers, only the ELF header determines the minimum length.
#[test]
fn elf_file_ending_inside_its_header_is_truncated() {
    let mut head = guest("even.so")[..64].to_vec();
    // Zero the offset, entry size and count of the section headers.
    [40..48, 58..62].into_iter().for_each(|headers| head[headers].fill(0));
    assert!(sniff(&head).is_ok());
    let error = sniff(&head[..63]).unwrap_err().to_string();
    assert_eq!(error, "the file is truncated: it ends at byte 63, but its headers end at byte 64");
}

#[test]
fn invalid_responses_and_failing_configure_are_call_failures() {
    use weir_types::{CallFailureKind, Messages};
    let fixture = LoaderFixture::new();
    for name in ["answers-too-short", "answers-an-unknown-verdict"] {
        let relaxed_limits = Limits { deadline: std::time::Duration::from_secs(60), ..Limits::default() };
        let loaded = fixture.component(&wat_component(name), relaxed_limits).unwrap();
        let (mut filter, fields) = super::filter(&*loaded, "{}").unwrap();
        let mut messages = Messages::new(fields);
        messages.row();
        messages.row();
        assert_eq!(
            weir_types::testing::evaluate(&mut *filter, &messages).unwrap_err().kind,
            CallFailureKind::InvalidResponse,
            "{name}"
        );
    }
    for (name, kind) in
        [("loops-in-configure", CallFailureKind::Deadline), ("traps-in-configure", CallFailureKind::Trap)]
    {
        let loaded = fixture.component(&wat_component(name), Limits::default()).unwrap();
        assert_eq!(loaded.configure("{}").unwrap_err().failure.kind, kind);
    }
}
