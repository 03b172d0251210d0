use super::*;

const LONG: Duration = Duration::from_secs(3600);

fn name(topic: &str) -> TopicName {
    TopicName::new(&topic.replace('/', "/ns/")).unwrap()
}

/// Returns a topic on a scheduler with one restricted slot and four full ones.
fn hot() -> Arc<TopicSchedule> {
    Scheduler::new(2).topic(&name("red/hot"))
}

/// Like [`hot`], beside a quiet topic that stays active for the whole test.
fn beside_quiet_topic() -> Arc<TopicSchedule> {
    let hot = hot();
    hot.scheduler.quiet.lock().topics.record(&name("red/quiet"), Instant::now() + LONG);
    hot
}

fn after_time_slice(topic: &Arc<TopicSchedule>, elapsed: Duration) -> SubscriptionSchedule {
    SubscriptionSchedule { last_time_slice: Some(elapsed), ..SubscriptionSchedule::new(topic) }
}

/// Acquires and releases a slot, and returns whether it came from the restricted pool. Returns `None` if it would
/// have to wait.
async fn is_restricted(schedule: &mut SubscriptionSchedule, is_behind: bool) -> Option<bool> {
    schedule.record_read(is_behind);
    timeout(Duration::ZERO, schedule.before_filtering()).await.ok()?;
    let slot = schedule.time_slice.take().and_then(|time_slice| time_slice.slot);
    Some(slot.is_some_and(|slot| Arc::ptr_eq(slot.semaphore(), &schedule.topic.scheduler.restricted)))
}

#[test]
fn subscriptions_share_their_topic_and_unused_topics_are_forgotten() {
    let hot = hot();
    (0..1000).for_each(|n| drop(hot.scheduler.topic(&name(&format!("red/{n}")))));
    assert!(hot.scheduler.topics.lock().len() < 10);
    assert!(Arc::ptr_eq(&hot, &hot.scheduler.topic(&hot.name)));
}

#[test]
fn published_entries_are_counted_across_ledgers() {
    let hot = hot();
    for (ledger, entry, published) in [(3, 70, 0), (3, 80, 10), (3, 75, 10), (9, 4, 15), (3, 99, 15)] {
        hot.record_end(Position { ledger, entry });
        assert_eq!(hot.end.lock().1, published);
    }
    assert_eq!([3, 4].map(|entry| hot.continues_after(Position { ledger: 9, entry })), [true, false]);
}

#[tokio::test]
async fn quiet_topic_with_traffic_restricts_busy_subscriptions() {
    let hot = hot();
    let other = hot.scheduler.topic(&name("red/other"));
    let [mut schedule, mut others] = [&hot, &other].map(SubscriptionSchedule::new);
    is_restricted(&mut others, true).await;
    hot.record_traffic();
    other.record_traffic();
    assert_eq!(is_restricted(&mut schedule, true).await, Some(false));
    others.suspend();
    other.record_traffic();
    assert_eq!(is_restricted(&mut schedule, true).await, Some(true));
}

#[tokio::test]
async fn sibling_that_keeps_up_restricts_busy_subscriptions() {
    for is_filtered in [true, false] {
        let [mut schedule, mut sibling] = [&hot(); 2].map(SubscriptionSchedule::new);
        for is_behind in [true, true, false] {
            is_restricted(&mut sibling, is_behind).await;
            assert_eq!(is_restricted(&mut schedule, true).await, Some(false));
        }
        if is_filtered {
            sibling.before_filtering().await;
        } else {
            sibling.before_evaluation(None).await;
        }
        assert_eq!(is_restricted(&mut schedule, true).await, Some(true));
    }
}

#[tokio::test]
async fn without_other_traffic_readers_are_limited_to_the_full_pool() {
    let mut many = [&hot(); 5].map(|topic| after_time_slice(topic, LONG));
    let mut read = Vec::new();
    for schedule in &mut many {
        schedule.record_read(true);
        read.push(timeout(Duration::ZERO, schedule.before_read()).await.is_ok());
    }
    assert_eq!(read, [true, true, true, true, false]);
    assert!(many[0].may_read_ahead());
    let [first, .., last] = &mut many;
    let mut waits = pin!(last.before_read());
    assert!(timeout(Duration::ZERO, &mut waits).await.is_err());
    assert!(!first.may_read_ahead());
}

#[test]
fn lagging_subscription_leaves_the_budget_queue_once_per_read() {
    let mut schedule = SubscriptionSchedule::new(&hot());
    for is_behind in [true, true, false] {
        schedule.record_read(is_behind);
        assert_eq!(
            [schedule.should_leave_budget_queue(), schedule.should_leave_budget_queue()],
            [is_behind, false]
        );
    }
}

#[tokio::test(start_paused = true)]
async fn slow_read_releases_its_slot() {
    let hot = beside_quiet_topic();
    let (mut schedule, slots) = (SubscriptionSchedule::new(&hot), &hot.scheduler.restricted);
    schedule.record_read(true);
    schedule.before_read().await;
    assert_eq!(schedule.read(async { slots.available_permits() }).await, 0);
    drop(timeout(LAG_OBSERVATION_TIME * 60, schedule.read(slots.acquire())).await.unwrap());
}

#[tokio::test]
async fn two_slow_batches_make_a_subscription_busy() {
    let mut schedule = SubscriptionSchedule::new(&beside_quiet_topic());
    for (elapsed, expected) in [(LONG, false), (LONG, true), (SLOW_BATCH_THRESHOLD, false)] {
        schedule.record_evaluation(1, elapsed);
        assert_eq!(is_restricted(&mut schedule, false).await, Some(expected));
        schedule.idle();
        assert_eq!(schedule.topic.busy.get(), usize::from(expected));
    }
}

#[tokio::test]
async fn subscription_that_cannot_catch_up_uses_the_full_pool() {
    let mut schedule = SubscriptionSchedule::new(&beside_quiet_topic());
    assert_eq!(is_restricted(&mut schedule, true).await, Some(true));
    schedule.lag.as_mut().unwrap().since -= LAG_OBSERVATION_TIME;
    schedule.record_evaluation(100, LONG);
    for (published, expected) in [(50, true), (51, false)] {
        schedule.topic.end.lock().1 = published;
        assert_eq!(is_restricted(&mut schedule, true).await, Some(expected));
    }
    // Briefly running out of permits does not reset the lag measurement, but a long absence does.
    for (suspended_at, expected) in
        [(Instant::now() + LONG, false), (Instant::now() - LAG_OBSERVATION_TIME, true)]
    {
        schedule.suspend();
        schedule.lag.as_mut().unwrap().suspended_since = Some(suspended_at);
        schedule.before_read().await;
        assert_eq!(is_restricted(&mut schedule, true).await, Some(expected));
    }
}

#[tokio::test]
async fn subscription_that_cannot_catch_up_leaves_a_cpu_to_another_tenant() {
    for (tenant, expected) in [("red", false), ("blue", true)] {
        let hot = beside_quiet_topic();
        hot.scheduler.quiet.lock().tenants.record(&tenant.into(), Instant::now() + LONG);
        hot.end.lock().1 = 100;
        let since = Instant::now() - LAG_OBSERVATION_TIME;
        let lag = Some(Lag { since, published: 0, evaluated: 0, suspended_since: None });
        let mut schedule = SubscriptionSchedule { lag, ..SubscriptionSchedule::new(&hot) };
        assert_eq!(is_restricted(&mut schedule, true).await, Some(expected));
    }
}

#[tokio::test]
async fn tenants_take_turns_for_slots() {
    let (scheduler, order) = (Arc::clone(&beside_quiet_topic().scheduler), Arc::new(Mutex::new(Vec::new())));
    let occupied = acquire(&scheduler.restricted).await;
    let mut subscriptions = tokio::task::JoinSet::new();
    for tenant in ["red", "red", "red", "red", "blue", "blue"] {
        let mut schedule = after_time_slice(&scheduler.topic(&name(&format!("{tenant}/hot"))), LONG);
        let order = Arc::clone(&order);
        subscriptions.spawn(async move {
            schedule.acquire_time_slice().await;
            order.lock().push(tenant);
            drop(schedule);
        });
    }
    while scheduler.contenders.get() < subscriptions.len() {
        tokio::task::yield_now().await;
    }
    drop(occupied);
    subscriptions.join_all().await;
    assert_eq!(*order.lock(), ["red", "blue", "red", "blue", "red", "red"]);
}

#[tokio::test]
async fn slot_wait_is_proportional_to_own_time_slice() {
    let hot = beside_quiet_topic();
    let [mut slow, mut other, mut quick] =
        [LONG, LONG, SLOW_BATCH_THRESHOLD].map(|elapsed| after_time_slice(&hot, elapsed));
    slow.acquire_time_slice().await;
    assert!(!slow.may_read_ahead());
    assert_eq!(is_restricted(&mut other, true).await, None);
    quick.acquire_time_slice().await;
    slow.end_time_slice();
    assert_eq!(is_restricted(&mut other, true).await, Some(true));
}
