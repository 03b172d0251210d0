//! Tests of unbatched entries that are evaluated as a run.

use super::*;

fn queue_of(entries: impl IntoIterator<Item = Bytes>, now: Instant) -> Queue {
    let mut queue = Queue::new(rules(Dispatch::Shared), 100);
    add(&mut queue, 0, entries, now);
    queue
}

fn add(queue: &mut Queue, first: usize, entries: impl IntoIterator<Item = Bytes>, now: Instant) {
    for (entry, bytes) in (first..).zip(entries) {
        queue.receive(received(entry, &bytes, Vec::new()), None, REWRITTEN, now);
    }
}

fn is_run(work: &Work) -> bool {
    matches!(work.tasks, Tasks::Run(_))
}

#[test]
fn copy_is_counted_while_it_is_evaluated_and_no_entry_keeps_it() {
    let (entries, now) =
        ([Fate::Reject, Fate::Never, Fate::Accept, Fate::Reject].map(single), Instant::now());
    let (mut queue, size) = (queue_of(entries.clone(), now), entries[0].len());
    let each = queue.bytes() / 4;
    let work = queue.work(now).unwrap();
    assert_eq!(queue.bytes(), 4 * (each + size));
    let Tasks::Run(run) = &work.tasks else { panic!("the entries have tasks of their own") };
    let buffer = run.common.bytes.clone();
    queue.evaluated(Pipeline::new().run(work), now);
    assert!(buffer.is_unique());
    assert_eq!((queue.bytes(), queue.waiting_messages()), (2 * each, 1));
    assert_eq!(
        (delivered(&mut queue), queue.output(now).rejected),
        (vec![2], vec![whole(at(0)), whole(at(3))])
    );
}

#[test]
fn only_small_and_alike_entries_of_one_message_form_a_run() {
    let (now, plain) = (Instant::now(), || single(Fate::Accept));
    for other in [batch(&[Fate::Accept; 2]), entry::write(&metadata(), &[0; 4096])] {
        assert!(!is_run(&queue_of([plain(), other], now).work(now).unwrap()));
    }
    for (redelivery_count, form, expected) in
        [(0, REWRITTEN, true), (1, REWRITTEN, false), (0, Form::Masked, false)]
    {
        let (mut queue, mut second) = (queue_of([plain()], now), received(1, &plain(), Vec::new()));
        second.command.redelivery_count = Some(redelivery_count);
        queue.receive(second, None, form, now);
        assert_eq!(is_run(&queue.work(now).unwrap()), expected);
    }
}

#[test]
fn damaged_entry_fails_alone_and_runs_resume_later() {
    let (mut damaged, now) = (single(Fate::Reject).to_vec(), Instant::now());
    *damaged.last_mut().unwrap() ^= 1;
    let mut queue = queue_of([single(Fate::Reject), damaged.into(), single(Fate::Accept)], now);
    let mut runs = Vec::new();
    for job in 1..20 {
        let work = queue.work(now).unwrap();
        runs.extend(is_run(&work).then_some(job));
        queue.evaluated(Pipeline::new().run(work), now);
        if job == 1 {
            assert_eq!((delivered(&mut queue), queue.output(now).rejected), (vec![2], vec![whole(at(0))]));
            assert_eq!(queue.dead_letters().unwrap()[0].entry.position(), at(1));
        }
        add(&mut queue, 1 + 2 * job, [Fate::Reject; 2].map(single), now);
    }
    assert_eq!(runs, [1, 18, 19]);
}

#[test]
fn long_backlog_is_evaluated_in_several_runs_and_in_order() {
    let now = Instant::now();
    let (mut queue, mut sizes) = (queue_of(vec![single(Fate::Reject); 2500], now), Vec::new());
    while let Some(work) = queue.work(now) {
        let evaluated = Pipeline::new().run(work);
        sizes.push((evaluated.was_run, evaluated.results.len()));
        queue.evaluated(evaluated, now);
    }
    assert_eq!(sizes, [(true, 1024), (true, 1024), (true, 452)]);
    assert_eq!(queue.output(now).rejected, Vec::from_iter((0..2500).map(|entry| whole(at(entry)))));
}
