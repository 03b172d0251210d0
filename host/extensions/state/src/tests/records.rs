//! The records of subscriptions.

use std::fs;

use tempfile::TempDir;

use super::{Instance, Store, binding, topic};
use crate::seeks::MAX_SEEKS;
use crate::{Mark, Record, Records, Seek, facts};

impl Instance {
    fn records(&self) -> Records {
        self.state.records()
    }

    pub(super) async fn record(&self) -> Record {
        self.records().read(&topic("t"), "s").await.unwrap()
    }

    fn send_outbox(&self) {
        self.poll().state.0.outbox.send(&self.state.0.bucket).unwrap();
    }
}

fn complete(marks: &[Mark], filter: Option<&str>) -> Record {
    Record {
        marks: marks.to_vec(),
        filter: Some(filter.map(str::to_owned)),
        is_complete: true,
        ..Record::default()
    }
}

pub(super) async fn check_records(store: &Store, set_available: impl Fn(bool)) {
    let (a, b, t) = (store.instance(), store.instance(), topic("t"));
    let (on_a, on_b) = (a.records(), b.records());
    let marks = [Mark::Rewritten, Mark::IndexAcks, Mark::Transactions];
    tokio::join!(on_a.mark(&t, "s", marks[0]), on_b.mark(&t, "s", marks[1]));
    for filter in [Some(""), None, Some("cel:\"é\"\n")] {
        on_a.set_filter(&t, "s", filter).await;
        assert_eq!(b.record().await, complete(&marks[..2], filter));
    }
    for (name, subscription) in [("t-partition-0", "s"), ("t", "a/b c")] {
        assert_eq!(
            on_a.read(&topic(name), subscription).await.unwrap(),
            Record { is_complete: true, ..Record::default() }
        );
    }

    set_available(false);
    on_b.mark(&t, "s", marks[2]).await;
    drop(on_b);
    let b = store.restart(b);
    let known = complete(&marks, Some("cel:\"é\"\n"));
    assert_eq!(b.record().await, Record { is_stale: true, is_complete: false, ..known.clone() });
    set_available(true);
    b.send_outbox();
    assert_eq!([a.record().await, b.record().await], [known.clone(), known]);
    assert_eq!(store.count("generations"), 1);
}

#[tokio::test]
async fn records_in_a_directory_are_shared_and_survive_an_outage() {
    let store = Store::new();
    check_records(&store, |is_available| store.set_available(is_available)).await;
}

#[tokio::test]
async fn late_filter_does_not_replace_a_newer_one_and_lost_marks_are_restored() {
    let (store, t) = (Store::new(), topic("t"));
    let (a, b) = (store.instance(), store.instance());
    a.records().mark(&t, "s", Mark::Rewritten).await;
    store.set_available(false);
    a.records().set_filter(&t, "s", Some("old")).await;
    super::backdate(&a.disk.path().join(format!("state/outbox/{}.filter", facts::key(&t, "s"))));
    store.set_available(true);
    fs::remove_dir_all(store.path(facts::FOLDER)).unwrap();
    b.records().set_filter(&t, "s", Some("new")).await;
    a.send_outbox();
    for instance in [a, b] {
        assert_eq!(instance.record().await, complete(&[Mark::Rewritten], Some("new")));
    }
    fs::write(store.path(&format!("subscriptions/{}/filter", facts::key(&t, "s"))), "\"cut").unwrap();
    assert_eq!(store.instance().record().await.filter, None);
}

#[tokio::test]
async fn any_trace_of_the_release_without_records_makes_them_incomplete_for_good() {
    let generation = |number, history| {
        format!(
            r#"{{"format":2,"generation":{number},"history":[{history}],"extensions":[],"bindings":[],"removed-bindings":[]}}"#
        )
    };
    for trace in ["none", "report", "generation", "data directory", "unshared binding"] {
        let (store, disk) = (Store::empty(), TempDir::new().unwrap());
        let running = store.instance();
        if trace != "generation" {
            store.init();
        }
        match trace {
            "report" => store.add_released_instance(),
            "generation" => {
                store.bucket().put(&super::object_name(1), generation(1, "7").as_bytes()).unwrap();
            }
            "data directory" => {
                fs::create_dir(disk.path().join("state")).unwrap();
                fs::write(disk.path().join("state/generation.json"), generation(0, "")).unwrap();
            }
            _ => {}
        }
        let a = store.instance_on(disk, Vec::from_iter((trace == "unshared binding").then(|| binding("u"))));
        fs::remove_dir_all(store.path("instances")).unwrap();
        a.bind("t").and_then(|()| a.unbind("t")).unwrap();
        running.poll().state.0.survey().unwrap();
        for instance in [store.restart(a), running, store.instance()] {
            assert_eq!(instance.record().await.is_complete, trace == "none", "{trace}");
            assert_eq!(instance.state.was_bound(&topic("t"), "s"), trace != "none", "{trace}");
        }
    }
}

#[tokio::test]
async fn record_is_deleted_only_when_no_acknowledgement_can_depend_on_it() {
    let (store, t) = (Store::new(), topic("t"));
    let (a, b) = (store.instance(), store.instance());
    let (on_a, on_b, nothing) = (a.records(), b.records(), Record { is_complete: true, ..Record::default() });
    on_b.set_filter(&t, "s", Some("old")).await;
    assert!(on_a.forget((&t, "s"), true, async { true }).await.unwrap());
    assert_eq!(
        (store.count(facts::FOLDER), b.record().await),
        (0, nothing.clone()),
        "the copy's filter stays unused"
    );

    on_a.mark(&t, "s", Mark::Rewritten).await;
    for (may_hold_batches, is_gone) in [(true, true), (false, false)] {
        assert!(!on_a.forget((&t, "s"), may_hold_batches, async { is_gone }).await.unwrap());
        assert_eq!(a.record().await.marks, [Mark::Rewritten]);
    }

    let fenced = tokio::sync::Notify::new();
    let never = async {
        fenced.notify_one();
        std::future::pending().await
    };
    tokio::select! {
        _ = on_a.forget((&t, "s"), false, never) => unreachable!(),
        () = fenced.notified() => {}
    }
    assert_eq!(a.record().await.marks, [Mark::Rewritten], "a cancelled deletion leaves no fence");

    // The subscription is created again just after the cluster has said that it is gone.
    let (asked, created) = tokio::sync::oneshot::channel();
    let is_gone = async {
        asked.send(()).unwrap();
        tokio::time::sleep(std::time::Duration::from_millis(100)).await;
        true
    };
    let consumer = async {
        created.await.unwrap();
        assert_eq!(b.record().await, nothing, "the consumer must not rely on the mark that is being deleted");
        on_b.mark(&t, "s", Mark::Rewritten).await;
    };
    assert!(tokio::join!(on_a.forget((&t, "s"), false, is_gone), consumer).0.unwrap());
    assert_eq!(store.instance().record().await.marks, [Mark::Rewritten]);
}

#[tokio::test]
async fn seeks_reach_other_instances_and_outlast_an_outage_until_they_are_replaced() {
    let (store, t) = (Store::new(), topic("t"));
    let (a, b) = (store.instance(), store.instance());
    let seek = |consumer, entry| Seek::new(consumer, weir_types::Position { ledger: 1, entry }, 3);
    let (first, second) = (seek("x", 1), seek("y", 2));
    assert!(first.is_of("x") && !first.is_of("y"));
    a.records().add_seek(&t, "s", first).await.unwrap();
    assert_eq!(b.record().await.seeks, [first]);

    store.set_available(false);
    b.records().add_seek(&t, "s", second).await.unwrap();
    let b = store.restart(b);
    assert_eq!(b.record().await.seeks, [first, second]);
    store.set_available(true);
    b.send_outbox();
    assert_eq!(a.record().await.seeks, [first, second]);
    a.records().remove_seeks(&t, "s", vec![first]).await;
    assert_eq!(b.record().await.seeks, [second]);

    let many = Vec::from_iter((0..MAX_SEEKS as u64).map(|entry| seek("z", entry)));
    let folder = store.path(&format!("subscriptions/{}", facts::key(&t, "s")));
    many.iter().for_each(|seek| fs::write(folder.join(seek.name()), "").unwrap());
    assert_eq!(a.record().await.seeks, many);
    assert!(!folder.join(second.name()).exists());
}

#[tokio::test]
async fn property_log_gives_a_list_to_the_instance_that_has_needed_it_longest() {
    use std::time::{Duration, SystemTime};
    let (store, namespace) = (Store::new(), topic("t").namespace());
    let instances = [store.instance(), store.instance()];
    let [mut a, mut b] = [&instances[0], &instances[1]].map(|it| crate::PropertyLog::new(it.state.clone()));
    let needs =
        |lists: &[(&str, u64)]| lists.iter().map(|(list, since)| ((*list).to_owned(), *since)).collect();
    a.survey(needs(&[("x", 1), ("y", 5)])).await.unwrap();
    let minute = Duration::from_secs(60);
    let name = a.append(&namespace, SystemTime::now() + minute, b"new".to_vec()).await.unwrap();
    a.append(&namespace, SystemTime::now() - minute, b"old".to_vec()).await.unwrap();
    let survey = b.survey(needs(&[("x", 2), ("y", 4)])).await.unwrap();
    assert_eq!((Vec::from_iter(&survey.supplied), survey.fetchers), (vec![&"x".to_owned()], 2));
    assert_eq!(Vec::from_iter(survey.objects(&namespace).iter().map(|(name, _)| name)), [&name]);
    assert_eq!(b.read(&name).await.unwrap(), b"new");
    a.survey(needs(&[])).await.unwrap();
    assert!(b.survey(needs(&[("x", 2)])).await.unwrap().supplied.is_empty());
}
