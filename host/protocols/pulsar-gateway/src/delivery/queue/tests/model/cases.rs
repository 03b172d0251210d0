//! The runs of the model. Random steps seldom line up for a loss, so most of the tests draw only those of one kind of consumer.

use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::RngSeed;
use weir_pulsar_common::ClientKind;

use super::*;

const JAVA_4_0: ClientKind = ClientKind::Java([4, 0, 9]);
const JAVA_4_1: ClientKind = ClientKind::Java([4, 1, 1]);
const GO: ClientKind = ClientKind::Go([0, 19, 0]);
const KINDS: [ClientKind; 6] = [
    JAVA_4_0,
    JAVA_4_1,
    ClientKind::Java([4, 2, 4]),
    GO,
    ClientKind::Go([0, 22, 0]),
    ClientKind::Cpp([4, 2, 0]),
];
const DISPATCHES: [Dispatch; 3] = [Dispatch::Single, Dispatch::ByKey, Dispatch::Shared];

fn check(case: Case, steps: impl IntoIterator<Item = Step>) {
    let mut world = World::new(case);
    steps.into_iter().for_each(|step| world.step(step));
    world.settle();
    let World { case, connection, client_permits, broker_permits, has_skipped, .. } = world;
    assert_eq!(connection.queue.map_or(0, |queue| queue.queued), 0);
    assert_eq!(client_permits, i64::from(case.receiver_queue));
    // A consumer reads ahead only if something is rejected or skipped, and on a shared subscription only with a large queue.
    let is_selective = has_skipped || case.fates.concat().iter().any(|fate| *fate != Fate::Accept);
    let reads_ahead = case.dispatch == Dispatch::Single || case.receiver_queue > 50;
    let most = if reads_ahead && is_selective { 1000 } else { client_permits };
    assert!((client_permits..=most).contains(&broker_permits), "{broker_permits}");
}

fn settings(bound: f64) -> impl Strategy<Value = Setting> {
    let flags = [bound, 0.5, 0.5].map(prop::bool::weighted);
    flags.prop_map(|[is_bound, rejects_disputed, reads_table]| Setting {
        is_bound,
        rejects_disputed,
        reads_table: reads_table && is_bound,
    })
}

fn reconnects() -> impl Strategy<Value = Step> {
    select(&[PendingAcks::Kept, PendingAcks::SentBeforeSuccess, PendingAcks::Lost]).prop_map(Step::Reconnect)
}

fn finishes() -> impl Strategy<Value = Step> {
    (0..8_usize, prop::bool::weighted(0.7)).prop_map(|(nth, succeeds)| Step::Finish { nth, succeeds })
}

fn processes() -> impl Strategy<Value = Step> {
    (1..12_usize, any::<[u8; 2]>()).prop_map(|(count, [a, b])| Step::Process { count, failing: a & b })
}

fn any_step() -> impl Strategy<Value = Step> {
    prop_oneof![
        6 => select(&[Step::Dispatch, Step::Evaluate, Step::Deliver]),
        1 => any::<bool>().prop_map(|succeeds| Step::Publish { succeeds }),
        3 => select(&[0, 0, 1, 1, 5, 30, 300]).prop_map(Step::Wait),
        4 => Just(Step::Take),
        3 => finishes(),
        1 => processes(),
        1 => select(&[Step::Nack, Step::Nack, Step::DeadLetter, Step::Redeliver, Step::Restart]),
        1 => reconnects(),
        1 => settings(0.85).prop_map(Step::Change),
        1 => prop_oneof![
            prop::bool::weighted(0.4).prop_map(Step::Pause),
            any::<u8>().prop_map(|skipped| Step::Recover { skipped }),
        ],
    ]
}

/// Rounds in which a consumer that was silent until a resend catches up. Some messages fail again and again.
fn slow_steps() -> impl Strategy<Value = Vec<Step>> {
    let interruption = prop_oneof![
        6 => Just(Vec::new()),
        2 => (1..9_usize, prop::collection::vec(finishes(), 0..8))
            .prop_map(|(takes, finishes)| [vec![Step::Take; takes], finishes].concat()),
        1 => select(&[Step::Nack, Step::DeadLetter, Step::Redeliver, Step::Restart]).prop_map(|step| vec![step]),
        1 => reconnects().prop_map(|step| vec![step]),
    ];
    let round = (interruption, select(&[1, 2, 2, 9]), any::<bool>(), select(&[0, 0, 5, 300]));
    (prop::collection::vec(round, 1..5), any::<u8>()).prop_map(|(rounds, failing)| {
        let mut steps = vec![Step::Wait(0), Step::Dispatch, Step::Evaluate, Step::Wait(300)];
        for (interruption, copies, fails, seconds) in rounds {
            steps.push(Step::Deliver);
            steps.extend(interruption);
            steps.push(Step::ProcessCopies { copies, failing: if fails { failing } else { 0 } });
            steps.push(Step::Wait(seconds));
        }
        steps
    })
}

/// Rounds in which a consumer gets a little further, and the filter may change before it reconnects.
fn interrupted_steps() -> impl Strategy<Value = Vec<Step>> {
    let round =
        (1..4_usize, prop::bool::weighted(0.7), settings(0.9), prop::option::weighted(0.8, reconnects()));
    let round = round.prop_map(|(count, flushes, setting, reconnect)| {
        let progress = [Step::Wait(0), Step::Deliver, Step::Process { count, failing: 0 }];
        let changes = flushes.then_some(Step::Wait(0)).into_iter().chain([Step::Change(setting)]);
        Vec::from_iter(progress.into_iter().chain(changes).chain(reconnect))
    });
    prop::collection::vec(round, 1..4).prop_map(|rounds| rounds.concat())
}

/// Rounds in which a consumer gets somewhere, seeks, and is interrupted.
fn seeking_steps() -> impl Strategy<Value = Vec<Step>> {
    let seek = (0..20_usize, any::<bool>()).prop_map(|(nth, is_received)| Step::Seek { nth, is_received });
    let round = (processes(), seek, prop::collection::vec(any_step(), 0..12));
    let round = round.prop_map(|(progress, seek, rest)| {
        [vec![Step::Wait(0), Step::Deliver, progress, seek], rest].concat()
    });
    prop::collection::vec(round, 1..4).prop_map(|rounds| rounds.concat())
}

/// The filter changes while its reads are slow, fail or are overtaken. A reconnect is also a kill, or a move to another instance.
fn stored_filter_step() -> impl Strategy<Value = Step> {
    let answer = prop::bool::weighted(0.7).prop_map(|succeeds| StoredStep::Answer { succeeds });
    prop_oneof![
        8 => select(&[Step::Dispatch, Step::Evaluate, Step::Deliver]),
        3 => select(&[0, 1, 5, 300]).prop_map(Step::Wait),
        3 => prop_oneof![processes(), Just(Step::Take), finishes()],
        1 => prop_oneof![reconnects(), select(&[Step::Nack, Step::Redeliver, Step::Restart])],
        2 => any::<bool>().prop_map(|rejects| Step::Stored(StoredStep::Store(rejects))),
        1 => any::<bool>().prop_map(|rejects| Step::Stored(StoredStep::Learn(rejects))),
        5 => prop_oneof![Just(StoredStep::Serve), answer].prop_map(Step::Stored),
    ]
}

fn verdicts() -> impl Strategy<Value = Step> {
    (any::<[u64; 2]>(), 0..4, any::<bool>()).prop_map(|([a, b], density, is_noticed)| {
        let rejected = [0, a & b, a, a | b][density as usize];
        Step::Recovery(RecoveryStep::Judge { rejected, is_noticed })
    })
}

/// The verdicts change at any moment, while the consumer works through its messages.
fn healthy_step() -> impl Strategy<Value = Step> {
    prop_oneof![
        5 => select(&[Step::Dispatch, Step::Evaluate, Step::Deliver]),
        3 => select(&[0, 0, 1]).prop_map(Step::Wait),
        2 => Just(Step::Take),
        2 => (0..8_usize).prop_map(|nth| Step::Finish { nth, succeeds: true }),
        3 => (1..8_usize).prop_map(|count| Step::Process { count, failing: 0 }),
        3 => verdicts(),
    ]
}

/// Anything may happen between a mistake and its recovery, even other recoveries.
fn incident_step() -> impl Strategy<Value = Step> {
    let pending = select(&[PendingAcks::Kept, PendingAcks::SentBeforeSuccess, PendingAcks::Lost]);
    let rare = prop_oneof![
        pending.prop_map(|pending| Step::Recovery(RecoveryStep::Kill(pending))),
        (0..20_usize, any::<bool>()).prop_map(|(nth, is_received)| Step::Seek { nth, is_received }),
        any::<bool>().prop_map(|restarts| Step::Recovery(RecoveryStep::Rewind { restarts })),
        Just(Step::Recovery(RecoveryStep::Mistake)),
        prop::bool::weighted(0.4).prop_map(Step::Pause),
        any::<bool>().prop_map(|is_bound| Step::Change(Setting { is_bound, ..Setting::default() })),
    ];
    prop_oneof![
        18 => healthy_step(),
        3 => prop_oneof![finishes(), processes()],
        3 => select(&[Step::Nack, Step::Nack, Step::DeadLetter, Step::Redeliver, Step::Redeliver, Step::Restart]),
        1 => reconnects(),
        2 => rare,
    ]
}

/// Returns cases in which the filter may give any message either verdict.
fn changing_cases() -> impl Strategy<Value = Case> {
    let sizes = prop::collection::vec(1..6_usize, 1..7);
    let options = (sizes, libraries(&KINDS, 0.6), styles(), select(&[3, 8, 100]));
    options.prop_map(|(sizes, library, (dispatch, style), receiver_queue)| Case {
        fates: sizes.into_iter().map(|size| vec![Fate::Disputed; size]).collect(),
        dispatch,
        library,
        style,
        receiver_queue,
        setting: Setting { is_bound: true, ..Setting::default() },
        follows_index_acks: false,
        is_stored: false,
    })
}

fn disputed_fates() -> impl Strategy<Value = Vec<Vec<Fate>>> {
    let fate = select(&[Fate::Accept, Fate::Accept, Fate::Disputed, Fate::Disputed, Fate::Reject]);
    prop::collection::vec(prop::collection::vec(fate, 1..4), 2..10)
}

fn any_fates() -> impl Strategy<Value = Vec<Vec<Fate>>> {
    let fate = prop_oneof![5 => Just(Fate::Accept), 3 => Just(Fate::Reject), 3 => Just(Fate::Disputed), 1 => Just(Fate::Late), 1 => Just(Fate::Never)];
    // Only entries of one message form runs.
    let entries = |sizes| prop::collection::vec(prop::collection::vec(fate.clone(), sizes), 1..12);
    prop_oneof![3 => entries(1..6), 1 => entries(1..2)]
}

fn few_batches() -> impl Strategy<Value = Vec<Vec<Fate>>> {
    let fate = prop_oneof![4 => Just(Fate::Accept), 1 => Just(Fate::Reject), 2 => Just(Fate::Disputed)];
    prop::collection::vec(prop::collection::vec(fate, 3..7), 1..4)
}

/// An application declares its option truthfully, or asks for rewritten batches. Java 4.1 must, if it has the option off.
fn libraries(kinds: &'static [ClientKind], index_acks: f64) -> impl Strategy<Value = Library> {
    let options = (
        select(kinds),
        prop::bool::weighted(index_acks),
        select(&[None, None, None, Some(false), Some(false), Some(true)]),
    );
    options.prop_map(|(kind, has_index_acks, declares)| Library {
        kind,
        has_index_acks,
        declares: match declares.filter(|declared| has_index_acks || !declared) {
            None if kind == JAVA_4_1 && !has_index_acks => Some(false),
            declared => declared,
        },
    })
}

fn styles() -> impl Strategy<Value = (Dispatch, Style)> {
    let styles = select(&[Style::Individually, Style::Cumulatively, Style::Mixed]);
    (select(&DISPATCHES), styles).prop_map(|(dispatch, style)| {
        (dispatch, if dispatch == Dispatch::Single { style } else { Style::Individually })
    })
}

/// Returns the configuration for a multiple of the usual number of cases.
fn config(factor: u32) -> ProptestConfig {
    let usual = ProptestConfig::default();
    ProptestConfig { rng_seed: RngSeed::Fixed(33), cases: usual.cases * factor, ..usual }
}

/// A delivery has a message that an earlier one lacked, and the client acknowledges it although the application never gets it.
#[test]
fn recovery_returns_a_message_that_the_client_has_acknowledged_unseen() {
    let judge = |rejected| Step::Recovery(RecoveryStep::Judge { rejected, is_noticed: true });
    let (finish, process) = (Step::Finish { nth: 0, succeeds: true }, Step::Process { count: 9, failing: 0 });
    let copy = [Step::Deliver, Step::Take, Step::Redeliver];
    let crossing = [judge(0), Step::Dispatch, finish, Step::Wait(0), Step::Deliver];
    let first_entry = [Step::Dispatch, Step::Evaluate, process, Step::Wait(0)];
    let rewind = [judge(0), Step::Recovery(RecoveryStep::Rewind { restarts: false }), Step::Deliver];
    for (name, style, steps) in [
        ("it crosses a cumulative one", Style::Cumulatively, [&copy[..], &crossing, &[process]].concat()),
        (
            "it crosses one of two copies",
            Style::Individually,
            [&copy[..], &copy, &crossing, &[finish]].concat(),
        ),
        ("a recovery returns it", Style::Cumulatively, [&first_entry[..], &rewind, &[process]].concat()),
    ] {
        let mut world = World::new(Case {
            fates: vec![vec![Fate::Disputed; 2], vec![Fate::Accept]],
            dispatch: Dispatch::Single,
            library: Library { kind: ClientKind::Cpp([4, 2, 0]), has_index_acks: false, declares: None },
            style,
            receiver_queue: 100,
            setting: Setting { is_bound: true, ..Setting::default() },
            follows_index_acks: false,
            is_stored: false,
        });
        [judge(0b10)].into_iter().chain(steps).chain([Step::Wait(0)]).for_each(|step| world.step(step));
        assert!(!world.recoveries.arrived.contains(&(0, 1)) && !world.unacked.contains(&(0, 1)), "{name}");
        world.recover_and_settle();
    }
}

proptest! {
    #![proptest_config(config(1))]

    #[test]
    fn any_consumer_loses_nothing_and_empties_the_backlog(
        (fates, steps) in (any_fates(), prop::collection::vec(any_step(), 0..150)),
        (library, receiver_queue) in (libraries(&KINDS, 0.6), 1..12_u32),
        ((dispatch, style), setting) in (styles(), settings(0.8)),
    ) {
        check(Case { fates, dispatch, library, style, receiver_queue, setting, follows_index_acks: false, is_stored: false }, steps);
    }
}

proptest! {
    // These runs are short.
    #![proptest_config(config(4))]

    #[test]
    fn slow_consumer_loses_nothing_to_a_resend(
        (fates, steps) in (few_batches(), slow_steps()),
        (kind, has_index_acks) in (select(&[JAVA_4_0, JAVA_4_1, GO]), prop::bool::weighted(0.8)),
        (dispatch, style) in styles(),
    ) {
        let library = Library { kind, has_index_acks: has_index_acks || kind == JAVA_4_1, declares: None };
        let setting = Setting { is_bound: true, rejects_disputed: true, ..Setting::default() };
        check(Case { fates, dispatch, library, style, receiver_queue: 100, setting, follows_index_acks: true, is_stored: false }, steps);
    }

    #[test]
    fn cumulative_consumer_drops_nothing_after_a_change(
        (fates, steps) in (few_batches(), interrupted_steps()),
        (library, setting) in (libraries(&[JAVA_4_0, GO], 1.0), settings(0.6)),
    ) {
        let (dispatch, style) = (Dispatch::Single, Style::Cumulatively);
        check(Case { fates, dispatch, library, style, receiver_queue: 100, setting, follows_index_acks: false, is_stored: false }, steps);
    }

    #[test]
    fn changed_stored_filter_loses_nothing(
        (fates, steps) in (disputed_fates(), prop::collection::vec(stored_filter_step(), 0..60)),
        (library, (dispatch, style)) in (libraries(&KINDS, 0.5), styles()),
    ) {
        let setting = Setting { is_bound: true, rejects_disputed: true, ..Setting::default() };
        check(Case { fates, dispatch, library, style, receiver_queue: 100, setting, follows_index_acks: false, is_stored: true }, steps);
    }

    #[test]
    fn recovery_returns_every_wanted_message(
        case in changing_cases(),
        (first, steps, last) in (verdicts(), prop::collection::vec(incident_step(), 0..70), verdicts()),
    ) {
        let mut world = World::new(case);
        [first].into_iter().chain(steps).chain([last]).for_each(|step| world.step(step));
        world.recover_and_settle();
    }

    #[test]
    fn recovery_after_a_healthy_run_repeats_nothing(
        case in changing_cases(),
        (before, after) in (prop::collection::vec(healthy_step(), 0..15), prop::collection::vec(healthy_step(), 0..40)),
        (wrong, right) in (verdicts(), verdicts()),
    ) {
        let mut world = World::new(Case { style: Style::Individually, ..case });
        let mistake = [Step::Recovery(RecoveryStep::Mistake), wrong];
        before.into_iter().chain(mistake).chain(after).chain([right]).for_each(|step| world.step(step));
        prop_assert_eq!(world.recover_and_settle(), []);
    }

    #[test]
    fn consumer_skips_nothing_after_a_seek(
        (fates, steps) in (few_batches(), seeking_steps()),
        (library, (dispatch, style)) in (libraries(&KINDS, 0.3), styles()),
        (setting, follows_index_acks) in (settings(0.8), prop::bool::weighted(0.2)),
    ) {
        let follows_index_acks = follows_index_acks && library.declares.is_none();
        check(Case { fates, dispatch, library, style, receiver_queue: 100, setting, follows_index_acks, is_stored: false }, steps);
    }
}
