//! Crash tests for the quarantine. The process is killed, as by `kill -9`, between any two writes. Each
//! message must then be in either its old or its new state: never in both, and never lost.
//!
//! The test runs itself as a child process. The child performs one operation and aborts at one fault point;
//! the parent then opens its data directory.

use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use weir_filter::OnFailure;

use super::rig::*;
use crate::subscription::{Step, Steps};
use crate::*;

/// Environment variable that passes the case number and the data directory to the child process.
const CHILD: &str = "WEIR_BROKER_CRASH";
const NAME: &str = "tests::crash::crash_never_loses_or_duplicates_quarantined_messages";
const TRIES: u32 = 2;

/// The operation in progress when the process aborts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Doing {
    SettingAside,
    Releasing,
    Dropping,
    Seeking,
}
use Doing::{Dropping, Releasing, Seeking, SettingAside};

/// Operation, fault point, and the expected quarantine and backlog sizes after the crash. Two messages make
/// the filter fail.
const CASES: [(Doing, Step, u64, u64); 8] = [
    (SettingAside, Step::RowsUnwritten, 0, 2),
    (SettingAside, Step::RowsWritten, 2, 0),
    (Releasing, Step::RowsUnwritten, 2, 0),
    (Releasing, Step::RowsWritten, 0, 2),
    (Dropping, Step::RowsUnwritten, 2, 0),
    (Dropping, Step::RowsWritten, 0, 0),
    // The seek goes to the first entry, so the backlog includes the acknowledged message.
    (Seeking, Step::SeekWritten, 0, 3),
    (Seeking, Step::RowsUnwritten, 0, 3),
];

#[test]
fn crash_never_loses_or_duplicates_quarantined_messages() {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_time().build().unwrap();
    if let Ok(told) = std::env::var(CHILD) {
        let (case, folder) = told.split_once(' ').unwrap();
        runtime.block_on(child(CASES[case.parse::<usize>().unwrap()], folder));
        panic!("the child did not reach its fault point");
    }
    for (n, case) in CASES.into_iter().enumerate() {
        let folder = Folder::new();
        let told = format!("{n} {}", folder.path.display());
        let child = Command::new(std::env::current_exe().unwrap())
            .args(["--exact", NAME, "--nocapture"])
            .env(CHILD, told)
            .output()
            .unwrap();
        assert_eq!(child.status.code(), None, "{case:?}: the child exited instead of aborting: {child:?}");
        runtime.block_on(check(case, folder));
    }
}

/// Runs the operation in the child process, which aborts at the fault point.
async fn child((doing, at, _, _): (Doing, Step, u64, u64), folder: &str) {
    let armed = Arc::new(AtomicBool::new(doing == SettingAside));
    let steps = {
        let armed = Arc::clone(&armed);
        Steps::new(move |step| {
            if step == at && armed.load(Ordering::SeqCst) {
                // No write, notification or cleanup happens after this.
                std::process::abort();
            }
        })
    };
    let folder = Folder { path: folder.into(), _owner: None };
    let rig = Rig::open(folder, TRIES, 100, steps).await;
    rig.bind("t", OnFailure::Withhold).await;
    let topic = rig.topic("t").await;
    publish(&topic, [single("a")]).await;
    let mut client = Client::new(&topic, SubscriptionType::Exclusive, 100).await;
    assert_eq!(client.read(1).await, ["a"]);
    publish(&topic, [batch(&["bad0", "bad1"])]).await;
    until(&topic, |stats| stats.filter.quarantined_now == 2 && stats.msg_backlog == 0).await;
    // Wait until the quarantine write is confirmed. Otherwise it would trigger the fault point.
    until_rows_are_written(&topic).await;
    assert_eq!(topic.quarantined("s", None, usize::MAX).await.unwrap().len(), 2);
    armed.store(true, Ordering::SeqCst);
    match doing {
        SettingAside => {}
        Releasing => drop(topic.release("s", WhichQuarantined::All).await),
        Dropping => drop(topic.drop_quarantined("s", WhichQuarantined::All).await),
        Seeking => drop(client.consumer.seek(SeekTo::Earliest).await),
    }
    drop(tokio::time::timeout(PATIENCE, std::future::pending::<()>()).await);
}

async fn check(case: (Doing, Step, u64, u64), folder: Folder) {
    let (doing, _, aside, open) = case;
    let rig = Rig::open(folder, TRIES, 100, Steps::none()).await;
    let topic = rig.topic("t").await;
    let stats = until(&topic, |_| true).await;
    assert_eq!((stats.filter.quarantined_now, stats.msg_backlog), (aside, open), "{case:?}");
    // Recovery continues from this state, and each message is delivered exactly once.
    rig.bind("t", OnFailure::Deliver).await;
    let mut client = Client::new(&topic, SubscriptionType::Exclusive, 100).await;
    let deliveries = match (doing, open) {
        (_, 0) => 0,
        (Seeking, _) => 2,
        _ => 1,
    };
    let read = client.read(deliveries).await;
    assert_eq!(read.len() as u64, open, "{case:?}: {read:?}");
    let rows = topic.quarantined("s", None, usize::MAX).await.unwrap();
    assert_eq!(rows.len() as u64, aside, "{case:?}: {rows:?}");
    assert_eq!(topic.release("s", WhichQuarantined::All).await.unwrap(), aside, "{case:?}");
    if aside > 0 {
        assert_eq!(client.read(1).await, ["bad0", "bad1"], "{case:?}");
    }
    publish(&topic, [single("end")]).await;
    assert_eq!(client.read(1).await, ["end"], "{case:?}");
    until(&topic, |stats| stats.msg_backlog == 0 && stats.filter.quarantined_now == 0).await;
}
