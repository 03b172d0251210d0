//! The current time and named time zones, without a grant.

use std::fs;
use std::time::UNIX_EPOCH;

use serde_json::{Value, json};
use weir_tests::projects::Project;

use super::{action, run};

/// 2026-01-15 and 2026-07-15 at 12:00 UTC.
const WINTER: u64 = 1_768_478_400_000;
const SUMMER: u64 = 1_784_116_800_000;

/// The hours are those that `TZ=ZONE date` prints.
const LOCAL_HOURS: [(&str, u64, u8); 4] = [
    ("Asia/Shanghai", WINTER, 20),
    ("Europe/Berlin", WINTER, 13),
    ("Europe/Berlin", SUMMER, 14),
    ("America/New_York", SUMMER, 8),
];

/// Returns a case that is accepted if the guest knows the current time.
pub(super) fn clock_case() -> Value {
    action("clock", UNIX_EPOCH.elapsed().unwrap().as_secs().try_into().unwrap(), "accept")
}

fn hour_case(name: &str, (zone, time, hour): (&str, u64, u8), expect: &str) -> Value {
    let properties = json!({"do": name, "text": zone, "number": hour.to_string()});
    json!({"event-time": time, "properties": properties, "expect": expect})
}

pub(super) fn check(project: &Project, language: &str) {
    // Where the standard library has no zones, the message fails although the guest would fall back on UTC.
    let failure = match language {
        "rust" => Some("wasi:filesystem"),
        "typescript" => Some("moment-timezone"),
        "c" => Some("no time zone but UTC"),
        _ => None,
    };
    let expect = if failure.is_some() { "fail" } else { "accept" };
    let mut cases = Vec::from(LOCAL_HOURS.map(|hour| hour_case("local-hour", hour, expect)));
    cases.push(clock_case());
    match language {
        "c" => cases.push(hour_case("local-hour", ("UTC", WINTER, 12), "accept")),
        "go" => cases.push(hour_case("default-hour", ("", WINTER, 12), "accept")),
        _ => {}
    }
    let results = run(project, &cases, &json!({}));
    if let Some(cause) = failure {
        assert!(results[0]["failure"]["reason"].to_string().contains(cause), "{}", results[0]);
    }
    match language {
        "go" => {
            let case = hour_case("default-hour", LOCAL_HOURS[0], "accept");
            run(project, &[case], &json!({"label": "TZ=Asia/Shanghai"}));
        }
        "python" | "typescript" => check_time_of_build(project),
        _ => {}
    }
}

/// The guest's top-level code reads the time once. What its libraries read while they are imported is not reported.
fn check_time_of_build(project: &Project) {
    let source = fs::read_to_string(project.path(&project.source)).unwrap();
    let line = source.lines().position(|line| line.contains("BUILT = ")).unwrap() + 1;
    fs::write(project.path("messages.jsonl"), clock_case().to_string()).unwrap();
    let output = project.weir(&["try", &project.artifact("wasm"), "--input", "messages.jsonl"]);
    let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    let warnings = Vec::from_iter(printed.lines().filter(|text| text.contains("the time of the build")));
    let location = format!("{}:{line} ", project.source);
    assert!(!warnings.is_empty() && warnings.iter().all(|text| text.contains(&location)), "{printed}");
}
