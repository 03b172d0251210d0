//! Checks that the component types embedded by `export!` match `wit/weir.wit`.
//!
//! They are checked-in files, so that building an extension needs no tool other than cargo. Run with
//! `WEIR_BLESS=1` to regenerate them.

#![expect(clippy::unwrap_used, reason = "test helpers may panic")]

use std::path::Path;

use wit_component::{StringEncoding, metadata};
use wit_parser::Resolve;

const WIT: &str = include_str!("../../wit/weir.wit");

/// Returns the WIT of the test-only next minor version, which adds one function to an imported interface.
fn next_minor() -> String {
    let wit = WIT.replace("@1.0.0", "@1.1.0");
    let host = "interface host {\n";
    assert!(
        wit.contains(host) && wit.contains("package weir:extension@1.1.0"),
        "weir.wit no longer contains the text that this test patches"
    );
    wit.replace(
        host,
        &format!("{host}  /// How many batches this instance was handed.\n  batches: func() -> u64;\n"),
    )
}

#[track_caller]
fn check(wit: &str, world: &str, file: &str) {
    let mut resolve = Resolve::default();
    let package = resolve.push_str("weir.wit", wit).unwrap();
    let world = resolve.select_world(&[package], Some(world)).unwrap();
    let encoded = metadata::encode(&resolve, world, StringEncoding::UTF8, None, false).unwrap();

    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/component").join(file);
    if std::env::var_os("WEIR_BLESS").is_some() {
        std::fs::write(&path, &encoded).unwrap();
    }
    let stored = std::fs::read(&path).unwrap();
    assert!(
        stored == encoded,
        "{file} does not match wit/weir.wit; run the test with WEIR_BLESS=1 to regenerate it"
    );
}

#[test]
fn filter_type_matches_the_wit() {
    check(WIT, "filter-guest", "filter-guest.bin");
}

#[test]
fn lister_type_matches_the_wit() {
    check(WIT, "lister-guest", "lister-guest.bin");
}

#[test]
fn transform_type_matches_the_wit() {
    check(WIT, "transform-guest", "transform-guest.bin");
}

#[test]
fn next_minor_filter_type_matches_the_wit() {
    check(&next_minor(), "filter-guest", "next-filter-guest.bin");
}
