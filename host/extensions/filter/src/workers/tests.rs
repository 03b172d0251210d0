use std::sync::Barrier;
use std::sync::atomic::{AtomicUsize, Ordering};

use weir_registry::{Builtin, Registry};
use weir_types::{CallFailure, ClassName, MessageFilter, Messages, TopicName, Verdict};

use super::*;
use crate::binding::{Binding, FilterRef, OnFailure, Origin, Target};
use crate::bindings::Bindings;
use crate::chain::Evaluation;

/// Blocks until the sender is dropped, then accepts every message.
struct BlockingFilter(Receiver<()>);

impl MessageFilter for BlockingFilter {
    fn evaluate(
        &mut self,
        _: &Messages<'_>,
        rows: &[u32],
        verdicts: &mut Vec<Verdict>,
    ) -> Result<(), CallFailure> {
        assert!(self.0.recv().is_err(), "nothing is sent");
        verdicts.extend(rows.iter().map(|_| Verdict::Accept));
        Ok(())
    }
}

/// Returns a chain whose filter blocks until the returned sender is dropped.
fn blocking_chain() -> (Sender<()>, Pinned) {
    blocking_chain_on("t")
}

fn blocking_chain_on(topic: &str) -> (Sender<()>, Pinned) {
    let (release, wait) = bounded(0);
    let class = ClassName::new("test.Waits").unwrap();
    let waits =
        Builtin::filter(class.clone(), Vec::new(), move |_| Ok(Box::new(BlockingFilter(wait.clone()))));
    let bindings = Bindings::new(Registry::with_builtins(vec![waits]));
    let topic = TopicName::new(topic).unwrap();
    let binding = Binding {
        target: Target::Topic(topic.clone()),
        subscription: None,
        filters: vec![FilterRef { class, config: None }],
        on_failure: OnFailure::Withhold,
        all_consumers: false,
        required: None,
        except_roles: Vec::new(),
        copies_in: Vec::new(),
        no_copies_in: Vec::new(),
        sees: None,
        origin: Origin::Rest,
    };
    bindings.put(binding, []).unwrap();
    (release, bindings.chain(&topic, "s").unwrap().pin())
}

fn evaluate_one(worker: &mut Worker, chain: &Pinned) -> Evaluation {
    let mut messages = chain.view();
    messages.append(1);
    worker.evaluate(chain, &messages)
}

#[tokio::test]
async fn unproven_filter_does_not_block_other_jobs() {
    let workers = Workers::new(2);
    let (release, chain) = blocking_chain();
    // More jobs than there are permits.
    let mut handles = Vec::new();
    for _ in 0..100 {
        let pinned = chain.clone();
        handles.push(workers.evaluate(&chain, move |worker| evaluate_one(worker, &pinned)).await);
        assert_eq!(workers.run(|_| 42).await, Ok(42));
    }
    drop(release);
    for mut handles in handles {
        assert!(matches!(handles.wait().await, Ok(Ok(Evaluation::Completed(all))) if all.len() == 1));
    }
}

#[tokio::test]
async fn spare_thread_runs_jobs_while_scans_occupy_pool() {
    let workers = Workers::with_hang_timeout(2, Duration::from_secs(3600));
    let (_, chain) = blocking_chain();
    evaluate_one(&mut Worker::default(), &chain);
    let ((release, wait), mut scans) = (bounded::<()>(0), Vec::new());
    let thread = |_: &mut Worker| std::thread::current().id();
    for _ in 0..3 {
        let wait = wait.clone();
        scans.push(
            workers.submit(true, &chain, move |worker| wait.recv().map_err(|_gone| thread(worker))).await,
        );
    }
    let spare = tokio::time::timeout(Duration::from_secs(60), workers.run(thread)).await.unwrap().unwrap();
    drop(release);
    for mut scan in scans {
        assert!(matches!(scan.wait().await, Ok(Ok(Err(thread))) if thread != spare));
    }
}

fn healthy_chain_of(tenant: &str) -> Pinned {
    let (_, chain) = blocking_chain_on(&format!("{tenant}/ns/t"));
    evaluate_one(&mut Worker::default(), &chain);
    chain
}

#[tokio::test]
async fn tenant_that_fills_the_threads_and_its_queue_does_not_delay_another() {
    let workers = Workers::with_hang_timeout(1, Duration::from_secs(3600));
    let ([red, blue], (release, wait)) = (["red", "blue"].map(healthy_chain_of), bounded::<()>(0));
    let ((begins, begun), mut blocked) = (crossbeam_channel::unbounded(), Vec::new());
    for _ in 0..1 + QUEUED_PER_THREAD + MAX_BLOCKED_THREADS {
        let (begins, wait) = (begins.clone(), wait.clone());
        blocked.push(
            workers.evaluate(&red, move |worker| (begins.send(worker.time_slice()), wait.recv())).await,
        );
    }
    assert_eq!(begun.recv(), Ok(TIME_SLICE));
    let other = async { workers.evaluate(&blue, |worker| worker.time_slice()).await.wait().await };
    let other = tokio::time::timeout(Duration::from_secs(60), other).await;
    drop(release);
    assert!(matches!(other, Ok(Ok(Ok(SHARED_TIME_SLICE)))));
}

#[tokio::test]
async fn scan_of_another_tenant_overtakes_those_of_a_tenant_that_has_had_its_turn() {
    let workers = Workers::with_hang_timeout(1, Duration::from_secs(3600));
    let ([red, blue], (release, wait)) = (["red", "blue"].map(healthy_chain_of), bounded::<()>(0));
    let (ran, order) = crossbeam_channel::unbounded();
    let mut scans = Vec::new();
    for (chain, name) in [(&red, "red 1"), (&red, "red 2"), (&red, "red 3"), (&blue, "blue")] {
        let (ran, wait) = (ran.clone(), wait.clone());
        scans.push(workers.submit(true, chain, move |_| (ran.send(name), wait.recv())).await);
    }
    drop(release);
    assert_eq!(order.iter().take(4).collect::<Vec<_>>(), ["red 1", "blue", "red 2", "red 3"]);
}

#[tokio::test]
async fn jobs_do_not_wait_for_blocked_spare_thread() {
    let workers = Workers::with_hang_timeout(1, Duration::from_secs(3600));
    let (_, chain) = blocking_chain();
    evaluate_one(&mut Worker::default(), &chain);
    let [(end_scan, scan), (_end_hold, block)] = [bounded::<()>(0), bounded(0)];
    let _scan = workers.submit(true, &chain, move |_| scan.recv()).await;
    let (begins, begun) = bounded(0);
    let _blocked = workers.evaluate(&chain, move |_| (begins.send(()), block.recv())).await;
    begun.recv().unwrap();
    let mut queued = workers.evaluate(&chain, |_| 42).await;
    drop(end_scan);
    assert!(matches!(tokio::time::timeout(Duration::from_secs(60), queued.wait()).await, Ok(Ok(Ok(42)))));
}

#[tokio::test]
async fn new_filter_runs_while_others_hang() {
    let workers = Workers::with_hang_timeout(2, Duration::from_millis(200));
    let (_release, hanging) = blocking_chain();
    let mut blocked = Vec::new();
    for _ in 0..50 {
        let pinned = hanging.clone();
        blocked.push(workers.evaluate(&hanging, move |worker| evaluate_one(worker, &pinned)).await);
    }
    let (release, good) = blocking_chain();
    drop(release);
    let pinned = good.clone();
    let mut handle = workers.evaluate(&good, move |worker| evaluate_one(worker, &pinned)).await;
    assert!(matches!(handle.wait().await, Ok(Ok(Evaluation::Completed(_)))));
}

#[tokio::test]
async fn job_queued_behind_hung_filter_runs() {
    let workers = Workers::with_hang_timeout(2, Duration::from_millis(20));
    let (_release, chain) = blocking_chain();
    let pinned = chain.clone();
    let mut blocked = workers.evaluate(&chain, move |worker| evaluate_one(worker, &pinned)).await;
    // This job is queued behind the hung one, although it calls no filter.
    let mut queued = workers.evaluate(&chain, |_| 42).await;
    assert!(blocked.wait().await.is_err());
    assert!(matches!(queued.wait().await, Ok(Ok(42))));
}

#[tokio::test]
async fn run_returns_job_result() {
    let workers = Workers::new(2);
    assert_eq!(workers.run(|_| 42).await, Ok(42));
}

#[tokio::test]
async fn panic_is_reported_and_thread_continues() {
    let workers = Workers::new(1);
    let panicked = workers.run(|_| -> u32 { panic!("boom") }).await;
    assert_eq!(panicked, Err(Panicked("boom".to_owned())));
    assert_eq!(workers.run(|_| 42).await, Ok(42));
}

#[tokio::test]
async fn threads_run_concurrently() {
    let workers = Arc::new(Workers::new(2));
    let barrier = Arc::new(Barrier::new(2));
    // Each job waits for the other, so a single thread would never finish.
    let [a, b] = [Arc::clone(&barrier), barrier].map(|barrier| {
        let workers = Arc::clone(&workers);
        tokio::spawn(async move { workers.run(move |_| barrier.wait().is_leader()).await })
    });
    let (a, b) = (a.await.unwrap().unwrap(), b.await.unwrap().unwrap());
    assert!(a ^ b);
}

#[tokio::test]
async fn callers_beyond_permit_limit_all_complete() {
    let workers = Arc::new(Workers::new(1));
    let done = Arc::new(AtomicUsize::new(0));
    let callers: Vec<_> = (0..100)
        .map(|_| {
            let (workers, done) = (Arc::clone(&workers), Arc::clone(&done));
            tokio::spawn(async move { workers.run(move |_| done.fetch_add(1, Ordering::Relaxed)).await })
        })
        .collect();
    for caller in callers {
        caller.await.unwrap().unwrap();
    }
    assert_eq!(done.load(Ordering::Relaxed), 100);
}

#[tokio::test]
async fn drop_waits_for_running_job() {
    let workers = Workers::new(1);
    let done = Arc::new(AtomicUsize::new(0));
    let (release, wait) = bounded(0);
    let worked = Arc::clone(&done);
    let mut running = Box::pin(workers.run(move |_| {
        wait.recv().unwrap();
        worked.fetch_add(1, Ordering::Relaxed);
    }));
    // One poll queues the job. It then runs although the caller drops the future.
    std::future::poll_fn(|cx| {
        assert!(running.as_mut().poll(cx).is_pending());
        std::task::Poll::Ready(())
    })
    .await;
    drop(running);
    release.send(()).unwrap();
    drop(workers);
    assert_eq!(done.load(Ordering::Relaxed), 1);
}

/// Blocks a pool thread until the returned sender is dropped. The task then yields `true`.
async fn block_thread(
    workers: &Arc<Workers>,
) -> (Sender<()>, tokio::task::JoinHandle<Result<bool, Panicked>>) {
    let (release, wait) = bounded(0);
    let (began, begins) = oneshot::channel();
    let workers = Arc::clone(workers);
    let blocked = tokio::spawn(async move {
        let work = move |_: &mut Worker| {
            began.send(()).unwrap();
            wait.recv().is_err()
        };
        workers.run(work).await
    });
    begins.await.unwrap();
    (release, blocked)
}

#[tokio::test]
async fn blocked_thread_is_replaced() {
    let workers = Arc::new(Workers::with_hang_timeout(1, Duration::from_millis(20)));
    let (release, blocked) = block_thread(&workers).await;
    assert_eq!(workers.run(|_| 42).await, Ok(42));
    assert_eq!(workers.run(|_| 43).await, Ok(43));
    assert_eq!(workers.n_blocked(), 1);
    // The blocked job eventually returns.
    drop(release);
    assert_eq!(blocked.await.unwrap(), Ok(true));
    // The caller may get the result just before the watchdog updates its count.
    while workers.n_blocked() > 0 {
        tokio::task::yield_now().await;
    }
    assert_eq!(workers.run(|_| 44).await, Ok(44));
}

#[tokio::test]
async fn drop_does_not_wait_for_blocked_thread() {
    let workers = Arc::new(Workers::with_hang_timeout(1, Duration::from_millis(20)));
    let (_release, blocked) = block_thread(&workers).await;
    blocked.abort();
    let _ = blocked.await;
    drop(Arc::into_inner(workers).expect("no other reference to the pool"));
}
