//! Further checks for Go and C, which reach WASI through weir's own adapter and manage their own memory.

use std::fs;

use serde_json::json;
use weir_tests::projects::{Project, succeeded};

use super::{action, checksum, reads, run, time};

pub(super) fn check(project: &Project) {
    let cases = [
        action("undeclared", 0, "fail"),
        action("stderr", 0, "accept"),
        action("invalid-text", 0, "accept"),
        action("random", 0, "accept"),
        action("exit", 0, "fail"),
        action("random", 0, "accept"),
        action("open", 0, "reject"),
    ];
    let results = run(project, &cases, &json!({}));
    let [undeclared, stderr, invalid, random, exit, next_random, ..] = &results[..] else { unreachable!() };
    let [stderr_text, invalid, random, next_random] =
        [stderr, invalid, random, next_random].map(|result| result["logs"][0]["text"].as_str().unwrap());

    let reason = undeclared["failure"]["reason"].as_str().unwrap();
    assert!(
        ["did not declare", "\"other\"", "(filter."].iter().all(|part| reason.contains(part)),
        "{reason}"
    );
    assert!(stderr["logs"][0]["level"] == "error" && stderr_text.contains("stderr: Zürich"), "{stderr}");
    assert!(invalid.starts_with("before ") && invalid.ends_with(" after"), "{invalid}");
    assert_eq!(exit["failure"]["kind"], "trap");
    assert!(random[..16] != next_random[..16] && random[16..] != next_random[16..], "{random} {next_random}");

    // The payloads exceed the memory limit in total, so they must be freed. Go then collects while the host
    // allocates, where it must not read the host's clock.
    let payload = "x".repeat(200_000);
    let large = reads("payload", json!({"payload": payload}), &checksum(payload.as_bytes()));
    let input = format!("{large}\n").repeat(100) + &time::clock_case().to_string();
    fs::write(project.path("large.jsonl"), input).unwrap();
    let artifact = project.artifact("wasm");
    let limits = ["--memory=16MiB", "--deadline=10s"];
    succeeded(&project.weir(&[&["try", &artifact, "--input=large.jsonl"], &limits[..]].concat()));
}
