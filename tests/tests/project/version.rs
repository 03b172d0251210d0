//! The versions of the program and of the public crates.

use std::fs;

use weir_tests::{golden_files, workspace};

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Replaces each version that follows one of `prefixes` in a file.
fn check_copies(path: &str, prefixes: &[&str]) {
    let path = workspace().join(path);
    let mut text = fs::read_to_string(&path).unwrap();
    for prefix in prefixes {
        let (start, rest) = text.split_once(prefix).unwrap_or_else(|| panic!("{prefix} is not in {path:?}"));
        let ends = rest.split(prefix).map(|part| {
            let end = part.trim_start_matches(|c: char| c.is_ascii_digit() || c == '.');
            format!("{prefix}{VERSION}{end}")
        });
        text = start.to_owned() + &String::from_iter(ends);
    }
    golden_files::check(&path, &text, "docs", "");
}

/// Helm reads the chart from the checkout, so it needs a copy of the version.
#[test]
fn copies_of_the_version_are_current() {
    check_copies("conf/helm/weir/Chart.yaml", &["\nversion: ", "\nappVersion: \""]);
    check_copies(
        "docs/deployment.md",
        &["localhost/weir:", "registry.example/weir:", "name: weir, version: "],
    );
}

#[test]
fn public_crates_match_the_released_requirements() {
    let lock: toml::Table = fs::read_to_string(workspace().join("Cargo.lock")).unwrap().parse().unwrap();
    let packages = lock["package"].as_array().unwrap();
    for (names, series) in [
        ("plugin-api", "1."),
        ("client model", "0.3."),
        ("plugin-derive host text threshold tls units wire", "0.1."),
    ] {
        for name in names.split(' ').map(|name| format!("weir-{name}")) {
            let package = packages.iter().find(|package| package["name"].as_str() == Some(&name)).unwrap();
            assert!(package["version"].as_str().unwrap().starts_with(series), "{package}");
        }
    }
}
