//! Source compatibility with release 2254e70: programs written against it still compile.
//!
//! The compiler does the checking. The module `client` uses every public item of that release's
//! `weir-client`, and the released samples are workspace members in `tests/released/2254e70-plugins`.






#[rustfmt::skip]
#[expect(dead_code, unused_qualifications, clippy::all, reason = "generated code that is compiled but never run")]
#[path = "../../../released/2254e70-client.rs"]
mod client;

/// Catches a search and replace that adapts the samples to an incompatible API.
#[test]
fn released_samples_are_unchanged() {
    for (sample, crc32) in [("late-flights", 0x2945_fde1), ("tenant-lister", 0x817c_d8c8)] {
        let path = format!("tests/released/2254e70-plugins/{sample}/src/lib.rs");
        let source = std::fs::read(weir_tests::workspace().join(&path)).unwrap();
        assert_eq!(crc32fast::hash(&source), crc32, "{path} must stay as it was released");
    }
}

/// Covers the renamed items of the plugin API, which the samples do not use.
#[test]
fn former_plugin_api_names_still_work() {
    use weir_plugin_api::{Error, Set};

    type SetOperation<'t> = fn(&Set<'t>, &Set<'t>) -> Result<Set<'t>, Error>;
    let _: [SetOperation<'_>; 2] = [Set::unite, Set::without];
    assert_eq!(Error::new("no database").sentence(), "no database");
}
