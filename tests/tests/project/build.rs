//! What the builds of `make run` and of the tests share, and what they must not share.

use std::collections::BTreeSet;
use std::process::Command;

use weir_tests::projects::succeeded;
use weir_tests::workspace;

/// The packages that `make run` builds.
const MAKE_RUN: &str = "--edges no-dev -p weir -p weir-features -p tenant-lister";

/// Returns each package of a build, with its features.
fn packages(selection: &str) -> BTreeSet<(String, String)> {
    let mut tree = Command::new(env!("CARGO"));
    tree.args(["tree", "--locked", "--prefix=none", "--color=never", "--format={p}|{f}"]);
    let printed =
        succeeded(&tree.args(selection.split_whitespace()).current_dir(workspace()).output().unwrap());
    let lines = printed.lines().filter_map(|line| line.trim_end_matches(" (*)").split_once('|'));
    lines.map(|(package, features)| (package.to_owned(), features.to_owned())).collect()
}

/// Small packages of which macros and build scripts need fewer or other features than weir. Equal features would make
/// the build scripts wait for more, or put macros into every native library.
const COMPILED_TWICE: [&str; 4] =
    ["core_extensions", "cranelift-bitset", "pulley-interpreter", "wasmtime-internal-core"];

#[test]
fn dependencies_are_compiled_once() {
    let (run, tests) = (packages(MAKE_RUN), packages(""));
    // Whatever depends on such a package is compiled twice too, although its own features are equal.
    for build in [&run, &tests] {
        let pairs = build.iter().zip(build.iter().skip(1)).filter(|(first, second)| first.0 == second.0);
        let twice = Vec::from_iter(pairs.filter_map(|((package, _), _)| package.split(' ').next()));
        assert_eq!(
            twice, COMPILED_TWICE,
            "macros and weir enable different features; add the missing ones to tests/features/Cargo.toml"
        );
    }

    let shared = BTreeSet::from_iter(run.iter().map(|(package, _)| package));
    assert!(shared.iter().any(|package| package.starts_with("wasmtime ")), "{shared:?}");
    let again = tests
        .difference(&run)
        .filter(|(package, _)| shared.contains(package) && !package.starts_with("weir"));
    let again = Vec::from_iter(again);
    assert!(
        again.is_empty(),
        "the tests enable other features; add them to tests/features/Cargo.toml: {again:#?}"
    );
}

#[test]
fn only_the_tests_enable_test_features() {
    let [run, tests] = [MAKE_RUN, ""].map(packages);
    for feature in ["fault-points", "testing", "next-minor"] {
        let has_it = |(_, features): &&(String, String)| features.split(',').any(|name| name == feature);
        assert_eq!(run.iter().find(has_it), None);
        assert_ne!(tests.iter().find(has_it), None, "{feature}");
    }
}
