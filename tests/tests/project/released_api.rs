//! Source compatibility of the plugin API: extensions written against its first version still compile.
//!
//! The compiler does the checking, because the samples in `tests/released/2254e70-plugins` are workspace members.

/// Catches a search and replace that adapts the samples to an incompatible API.
#[test]
fn released_samples_are_unchanged() {
    for (sample, crc32) in [("late-flights", 0x2945_fde1), ("tenant-lister", 0x817c_d8c8)] {
        let path = format!("tests/released/2254e70-plugins/{sample}/src/lib.rs");
        let source = std::fs::read(weir_tests::workspace().join(&path)).unwrap();
        assert_eq!(crc32fast::hash(&source), crc32, "{path} must stay as it was released");
    }
}
