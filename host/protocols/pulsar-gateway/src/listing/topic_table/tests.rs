use std::sync::LazyLock;

use weir_types::Mode;

use super::*;

const REFRESH: u64 = 20;
const MAX_AGE: u64 = REFRESH * 10;

fn at(seconds: u64) -> Instant {
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    *START + Duration::from_secs(seconds)
}

/// A leading `~` stands for a non-persistent topic.
fn name(local: &str) -> TopicName {
    let domain = if local.starts_with('~') { "non-persistent" } else { "persistent" };
    TopicName::new(&format!("{domain}://t/n/{local}")).unwrap()
}

fn answer(locals: &str) -> Arc<Answer> {
    Arc::new(Answer::new(locals.split_whitespace().map(|local| name(local).to_string()).collect(), None))
}

/// Returns a table that listed these topics at time 0.
fn table(locals: &str) -> TopicTable {
    let mut table = TopicTable::new(
        NamespaceName::new("t/n").unwrap(),
        Duration::from_secs(REFRESH),
        Memory::new(40_000),
    );
    list(&mut table, locals, 0);
    table
}

fn list(table: &mut TopicTable, locals: &str, time: u64) {
    table.apply(at(time), &answer(locals), at(time)).unwrap();
}

fn locals(names: impl IntoIterator<Item = TopicName>) -> String {
    let mut locals: Vec<String> = names.into_iter().map(|name| name.local().to_owned()).collect();
    locals.sort();
    locals.join(" ")
}

fn due(table: &mut TopicTable, kind: Due, time: u64) -> String {
    table.set_supplied(false);
    locals(table.due(kind, 10, at(time)))
}

fn fetched(table: &mut TopicTable, local: &str, env: Result<&str, &str>, time: u64) {
    let result =
        env.map(|env| BTreeMap::from([("env".to_owned(), env.to_owned())]).into()).map_err(Arc::from);
    if table.progress(at(time)).is_none() {
        assert!(table.properties_index(at(0), at(0)).is_err());
    }
    table.record(Fetched { name: name(local), started: at(time), result }, at(time));
}

fn oldest(table: &TopicTable) -> Option<Instant> {
    table.progress(at(0))?.oldest
}

/// Returns the topics with `env=prod`, for a listing at `time`.
fn prod(table: &mut TopicTable, time: u64) -> Result<String, Unknown> {
    let index = table.properties_index(at(time), at(time))?;
    let topics = index.snapshot(&table.namespace, Mode::All);
    let names = topics.names(&topics.with_property("env", "prod"), 0, 10);
    Ok(locals(names.iter().map(|name| TopicName::new(name).unwrap())))
}

#[test]
fn repeated_answer_overrides_one_that_was_requested_earlier() {
    let (mut table, unchanged) = (table(""), answer("a"));
    for (sent, answer) in
        [(1, &unchanged), (2, &answer("b")), (3, &unchanged), (5, &unchanged), (4, &answer("c"))]
    {
        table.apply(at(sent), answer, at(9)).unwrap();
    }
    assert_eq!(locals(table.available_index(at(0), at(0)).topics()), "a");
}

#[test]
fn index_is_reused_until_something_changes() {
    let mut table = table("a p-partition-0");
    let first = table.available_index(at(0), at(0));
    list(&mut table, "p-partition-0 a", 1);
    assert!(Arc::ptr_eq(&first, &table.available_index(at(0), at(0))));
    list(&mut table, "a p-partition-0 p-partition-1", 2);
    assert!(!Arc::ptr_eq(&first, &table.available_index(at(0), at(0))));
}

#[test]
fn invalid_name_is_an_error_and_changes_nothing() {
    let mut table = table("a");
    let invalid = Arc::new(Answer::new(vec!["persistent://t/n/\u{7}".to_owned()], None));
    assert!(table.apply(at(1), &invalid, at(1)).is_err());
    assert_eq!(locals(table.available_index(at(0), at(0)).topics()), "a");
}

#[test]
fn properties_are_fetched_only_when_needed_and_once_for_all_partitions() {
    let mut table = table("a p-partition-10 p-partition-2");
    assert_eq!(due(&mut table, Due::Unknown, 1), "");
    assert_eq!(prod(&mut table, 1), Err(Unknown::Pending(2)));
    assert_eq!(due(&mut table, Due::Unknown, 1), "a p-partition-2");
    fetched(&mut table, "p-partition-2", Ok("prod"), 2);
    assert_eq!(prod(&mut table, 3), Err(Unknown::Pending(1)));
    fetched(&mut table, "a", Ok("test"), 3);
    list(&mut table, "a p-partition-0 p-partition-2", 4);
    assert_eq!(prod(&mut table, 4).unwrap(), "p");
}

#[test]
fn listing_waits_only_for_the_topics_of_its_own_answer() {
    let mut table = table("a deleted");
    fetched(&mut table, "a", Ok("prod"), 1);
    list(&mut table, "a later", 2);
    let index = table.properties_index(at(0), at(3)).unwrap();
    assert_eq!(locals(index.topics()), "a");
    assert_eq!(prod(&mut table, 3), Err(Unknown::Pending(1)));
}

#[test]
fn failure_is_reported_to_waiting_listings_and_retried_for_new_ones() {
    let mut table = table("a b");
    assert_eq!(prod(&mut table, 1), Err(Unknown::Pending(2)));
    fetched(&mut table, "b", Err("refused"), 2);
    let waiting = table.properties_index(at(1), at(2));
    assert_eq!(waiting.err(), Some(Unknown::Failed(name("b"), "refused".into())));
    assert_eq!(due(&mut table, Due::Unknown, 3), "a");
    assert_eq!(due(&mut table, Due::Unknown, 2 + REFRESH), "a b");
    assert_eq!(prod(&mut table, 30), Err(Unknown::Pending(2)));
    assert_eq!(due(&mut table, Due::Unknown, 30), "a b");
}

#[test]
fn refresh_takes_the_oldest_first() {
    let mut table = table("a b c");
    [("b", 1), ("c", 2), ("a", 3)]
        .into_iter()
        .for_each(|(local, time)| fetched(&mut table, local, Ok("prod"), time));
    assert_eq!(prod(&mut table, 3).unwrap(), "a b c");
    assert_eq!((due(&mut table, Due::Refresh, REFRESH), oldest(&table)), (String::new(), Some(at(1))));
    assert_eq!(locals(table.due(Due::Refresh, 2, at(30))), "b c");
    fetched(&mut table, "b", Ok("test"), 30);
    assert_eq!((prod(&mut table, 31).unwrap().as_str(), oldest(&table)), ("a c", Some(at(2))));
}

#[test]
fn properties_survive_failed_refreshes_until_they_are_too_old() {
    let mut table = table("a");
    fetched(&mut table, "a", Ok("prod"), 0);
    fetched(&mut table, "a", Err("refused"), MAX_AGE);
    assert_eq!(prod(&mut table, MAX_AGE).unwrap(), "a");
    assert_eq!(prod(&mut table, MAX_AGE + 1), Err(Unknown::Pending(1)));
    assert_eq!(due(&mut table, Due::Unknown, MAX_AGE + 1), "a");
}

#[test]
fn recreated_topic_does_not_inherit_properties() {
    for steps in [&["", "a"][..], &["a-partition-0"]] {
        let mut table = table("a");
        fetched(&mut table, "a", Ok("prod"), 0);
        steps.iter().for_each(|listed| list(&mut table, listed, 2));
        // This request started before the topic was deleted.
        fetched(&mut table, "a", Ok("prod"), 1);
        assert_eq!(prod(&mut table, 3), Err(Unknown::Pending(1)), "{steps:?}");
    }
}

#[test]
fn refresh_stops_when_no_listing_needs_properties() {
    let (mut table, idle) = (table("a"), IDLE_TIMEOUT.as_secs());
    assert_eq!(prod(&mut table, 0), Err(Unknown::Pending(1)));
    fetched(&mut table, "a", Ok("prod"), idle - 2 * REFRESH);
    assert_eq!(due(&mut table, Due::Refresh, idle - 1), "a");
    assert_eq!(due(&mut table, Due::Refresh, idle) + &due(&mut table, Due::Unknown, idle), "");
    assert_eq!(oldest(&table), None);
    assert_eq!(prod(&mut table, idle), Err(Unknown::Pending(1)));
}

fn env(value: &str) -> Properties {
    BTreeMap::from([("env".to_owned(), value.to_owned())]).into()
}

fn many(count: usize) -> String {
    String::from_iter((0..count).map(|n| format!("t{n} ")))
}

#[test]
fn change_is_fetched_before_the_next_listing_and_outdates_shared_properties() {
    let mut table = table("a");
    fetched(&mut table, "a", Ok("prod"), 1);
    assert_eq!(prod(&mut table, 1).unwrap(), "a");
    table.invalidate(&name("a"), at(3));
    table.adopt(name("a"), at(2), env("prod"), at(4));
    assert_eq!(
        (prod(&mut table, 4), due(&mut table, Due::Unknown, 4)),
        (Err(Unknown::Pending(1)), "a".to_owned())
    );
    table.adopt(name("a"), at(4), env("test"), at(5));
    assert_eq!(prod(&mut table, 5).unwrap(), "");
}

#[test]
fn supplied_table_fetches_only_what_the_other_instance_neglects() {
    let mut table = table(&many(50));
    assert_eq!(prod(&mut table, 0), Err(Unknown::Pending(50)));
    assert_eq!(table.due(Due::Unknown, 1, at(0)), [], "the log has not been read");
    table.set_supplied(true);
    table.adopt(name("t0"), at(5), env("prod"), at(5));
    assert_eq!([13, 14].map(|time| table.due(Due::Unknown, 1, at(time)).len()), [0, 1]);
    assert_eq!([REFRESH + 5, 2 * REFRESH].map(|time| table.due(Due::Refresh, 1, at(time)).len()), [0, 1]);
}

#[test]
fn age_limit_grows_with_the_sweep_and_memory_is_limited() {
    let mut table = table(&many(100));
    assert_eq!(prod(&mut table, 0), Err(Unknown::Pending(100)));
    for (rate, max_age) in [(10.0, MAX_AGE), (0.1, 3000)] {
        table.plan(rate, std::collections::HashSet::new());
        assert_eq!(table.progress(at(0)).unwrap().max_age.as_secs(), max_age);
    }
    assert!(
        table.apply(at(1), &answer(&many(200)), at(1)).unwrap_err().contains("gateway.pulsar-index-memory")
    );
    assert_eq!(table.available_index(at(1), at(1)).topics().count(), 100);
    fetched(&mut table, "t0", Ok(&"x".repeat(20_000)), 1);
    assert!(
        matches!(prod(&mut table, 1), Err(Unknown::Failed(_, reason)) if reason.contains("index-memory"))
    );
}
