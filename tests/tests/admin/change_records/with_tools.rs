//! Audit records and histories across crashes, and the cost and progress of a large apply.

use std::fs;
use std::io::Write as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use serde_json::{Value, json};
use weir_tests::s3::S3;
use weir_tests::store_proxy::{self, share_state};
use weir_tests::weir::Home;
use weir_tests::{http, wait};

use crate::admin::change_records::{APPLY, CONFIG, audited, list, manifest};

/// Sends a change to a new instance, which loses the store at the request that starts with `point` and is killed.
fn crash(s3: &S3, point: &'static str, method: &str, path: &str, body: &Value) {
    let [is_armed, is_cut] = [(); 2].map(|()| Arc::new(AtomicBool::new(false)));
    let (armed, cut) = (Arc::clone(&is_armed), Arc::clone(&is_cut));
    let proxy = store_proxy::start(s3.address, move |line| {
        cut.fetch_or(armed.load(Ordering::SeqCst) && line.starts_with(point), Ordering::SeqCst);
        !cut.load(Ordering::SeqCst)
    });
    let (weir, body) = (share_state(Home::new(), proxy).start(), body.to_string());
    is_armed.store(true, Ordering::SeqCst);
    let mut caller =
        http::send_head(weir.admin, method, path, &[("Content-Length", &body.len().to_string())]).unwrap();
    caller.write_all(body.as_bytes()).unwrap();
    wait::until(point, || is_cut.load(Ordering::SeqCst).then_some(()).ok_or("not requested"));
    drop(weir.kill());
}

#[test]
fn records_match_the_state_wherever_an_instance_is_killed() {
    let directory = tempfile::tempdir().unwrap();
    let s3 = S3::start(directory.path());
    let survivor = share_state(Home::new(), s3.address).start();
    for (point, commits) in [("PUT generations/", 0), ("PUT audit-", 1), ("PUT binding-history/", 2)] {
        crash(&s3, point, "POST", APPLY, &manifest("t", 2, &format!("tag{commits}")));
        assert_eq!(audited(&survivor, "binding.set"), 2 * commits, "{point}");
        let history = list(&survivor, "bindings/history?topic=t-1");
        assert_eq!(history.len(), commits, "{point}");
        assert_eq!(
            history.last().map(|it| &it["after"]),
            survivor.get("/weir/v1/manifest")["bindings"].get(1)
        );
    }
    // The second attempt reaches the state that the first has announced, and only it is recorded.
    for (point, commits) in [("PUT generations/", 0), ("PUT audit-", 1)] {
        crash(&s3, point, "PUT", CONFIG, &json!({ "expression": "a" }));
        assert_eq!(audited(&survivor, "config.set"), commits, "{point}");
    }
}

#[test]
fn large_apply_makes_three_writes_and_can_be_undone_elsewhere_at_once() {
    let directory = tempfile::tempdir().unwrap();
    let (s3, requests) = (S3::start(directory.path()), Arc::new(Mutex::new(Vec::new())));
    let seen = Arc::clone(&requests);
    let proxy = store_proxy::start(s3.address, move |line| {
        // Filing in the background starts with these objects. Neither the apply nor a reader may depend on it.
        let is_filing = line.contains(".jsonl");
        seen.lock().extend((!is_filing).then(|| line.to_owned()));
        !is_filing
    });
    let [first, second] = [proxy, s3.address].map(|store| share_state(Home::new(), store).start());
    http::send(first.admin, "POST", APPLY, &manifest("t", 1, "old"));
    requests.lock().clear();
    http::send(first.admin, "POST", APPLY, &manifest("t", 1500, "new"));
    let mut made = requests.lock().clone();
    // Reports and polls depend on the time. The background can repeat the write that marks the commit.
    let is_poll =
        |line: &str| line.starts_with("HEAD") || (line.contains("list-type") && !line.contains("history"));
    made.retain(|line| {
        !line.contains("instances")
            && !line.contains("flags")
            && !line.starts_with("GET generations/")
            && !is_poll(line)
    });
    made.dedup();
    let folders = Vec::from_iter(made.iter().map(|line| line.split('/').next().unwrap()));
    assert_eq!(folders, ["PUT pending-records", "PUT generations", "PUT pending-records"], "{made:?}");
    let listings = requests
        .lock()
        .iter()
        .filter(|line| !line.starts_with("HEAD") && !line.contains("instances"))
        .count();
    assert!(listings < 50, "{:?}", requests.lock());

    assert_eq!(audited(&second, "binding.set"), 1501);
    let undone = second.call("POST", "/weir/v1/bindings/rollback?topic=t-0", b"").ok().json();
    assert_eq!(undone["binding"]["filters"][0]["config"]["expression"], "old");
    for weir in [&first, &second] {
        let history = list(weir, "bindings/history?topic=t-0");
        let steps =
            history.iter().map(|it| json!([it["number"], it["after"]["filters"][0]["config"]["expression"]]));
        assert_eq!(Value::from_iter(steps), json!([[1, "old"], [2, "new"], [3, "old"]]));
    }
}

#[test]
fn long_request_reports_progress_and_is_not_idle() {
    let (directory, gate) = (tempfile::tempdir().unwrap(), Arc::new(Mutex::new(())));
    let (s3, held) = (S3::start(directory.path()), Arc::clone(&gate));
    let proxy = store_proxy::start(s3.address, move |line| {
        drop(line.starts_with("PUT pending-records/").then(|| held.lock()));
        true
    });
    let weir = share_state(Home::new(), proxy).set("limits.admin-idle=500ms").start();
    let files = tempfile::tempdir().unwrap();
    // The size gives the held write more time, and needs more than `limits.admin-body`.
    let text = format!(
        "filters = [{{ class = 'weir.Cel', config.expression = 'key != \"{}\"' }}]",
        "x".repeat(3000)
    );
    let bindings = Vec::from_iter((0..400).map(|i| format!("[[bindings]]\ntopic = 't{i}'\n{text}")));
    fs::write(files.path().join("all.toml"), bindings.join("\n")).unwrap();
    let closed = gate.lock();
    let mut apply = weir.start_command(&["apply", files.path().to_str().unwrap()]);
    // A report is too short to count as traffic, and the first comes after four idle intervals.
    let line = apply.next_stderr_line();
    assert!(line.contains(" s, the server is "), "{line}");
    drop(closed);
    let output = apply.end();
    assert!(
        String::from_utf8_lossy(&output.stdout).contains("applied 400 changes"),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
}
