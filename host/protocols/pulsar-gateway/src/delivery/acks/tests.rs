use bytes::Bytes;
use weir_pipeline::resend::NO_INDEX_ACKS;
use weir_pipeline::{Clearance, EntryTask, Fill, PartialBatches, Recipient, ResumePoint, TaskAction};
use weir_pulsar_common::{BatchSupport, Masking};
use weir_state::{Mark, Record};

use super::*;
use crate::delivery::advice;

const AT: Position = Position { ledger: 3, entry: 5 };
const MASKED: Layout = Layout::Masked { slots: 6 };

const USUAL: Circumstances = Circumstances { reads_tables: false, is_confirmed_here: false };
const WITH_TABLE: Circumstances = Circumstances { reads_tables: true, ..USUAL };

fn client(masking: Masking) -> BatchSupport {
    BatchSupport { masking, is_java: true, ..BatchSupport::default() }
}

fn subscriber(client: BatchSupport, shares_subscription: bool, marks: &[Mark]) -> Subscriber {
    let record = Some(Record { marks: marks.into(), is_complete: true, ..Record::default() });
    Subscriber {
        client,
        shares_subscription,
        is_reader: false,
        is_ordered: true,
        resume_points: Vec::new(),
        max_entry_bytes: 200,
        reads_compacted: false,
        record,
    }
}

/// Passes an event on, and records the marks that result.
fn handle(acks: &mut Acks, event: Event<'_>) -> Effects {
    let effects = acks.handle(event, Instant::now());
    for mark in acks.forms.unrecorded().to_vec() {
        acks.handle(Event::Recorded(mark), Instant::now());
    }
    effects
}

/// Returns a filtered consumer whose client has had time to send its grouped acknowledgements.
fn filtered(subscriber: Subscriber, circumstances: Circumstances) -> Acks {
    let mut acks = Acks::subscribed(subscriber);
    handle(&mut acks, Event::Filtered(circumstances));
    acks.grouping = Grouping::default();
    acks
}

/// Returns a consumer of a subscription that has had rewritten batches, which declines the switch to masked
/// ones. The topic ended before or at [`AT`].
fn consumer(masking: Masking, is_backlog: bool) -> Acks {
    let marks = [Mark::Rewritten, Mark::IndexAcks, Mark::NoIndexAcks, Mark::Transactions];
    let client = BatchSupport { declines_masking: true, ..client(masking) };
    let mut acks = filtered(subscriber(client, true, &marks), USUAL);
    handle(&mut acks, Event::TopicEnd(Position { entry: 4 + u64::from(is_backlog), ..AT }));
    acks
}

fn acknowledge(acks: &mut Acks, ack: CommandAck) -> Effects {
    handle(acks, Event::Acknowledged(ack, USUAL))
}

/// Returns the form in which the batch would be delivered next.
fn form(acks: &mut Acks) -> Form {
    acks.receive(&delivery(MASKED, &[], &[]).entry)
}

/// Returns a delivery of some messages of a batch of six.
fn delivery(layout: Layout, accepted: &[u32], ack_set: &[i64]) -> Delivery {
    let command =
        CommandMessage { message_id: whole(AT), ack_set: ack_set.into(), ..CommandMessage::default() };
    let entry = Received { command, bytes: Bytes::new(), messages: 6 };
    let clearance = Clearance::unrestricted(None).unwrap();
    let outbound =
        EntryTask::new((), Bytes::new(), 6, TaskAction::Deliver(Indexes::All)).accept(clearance).outbound;
    let recipient = Recipient { id: 1, batches: PartialBatches::Rewritten, needs_producers_indexes: true };
    let bytes = outbound.unwrap().render(recipient).unwrap().bytes;
    Delivery { entry, bytes, layout, accepted: Indexes::Only(accepted.into()), is_view: false }
}

/// Returns the ack set that the client receives.
fn deliver(acks: &mut Acks, layout: Layout, accepted: &[u32], ack_set: &[i64]) -> Vec<i64> {
    acks.deliver(&delivery(layout, accepted, ack_set), Instant::now()).unwrap().0.ack_set
}

fn ack(unacked: i64) -> CommandAck {
    let id = MessageIdData { ack_set: vec![unacked], ..whole(AT) };
    CommandAck { request_id: Some(9), ..individual(1, vec![id]) }
}

fn in_transaction(unacked: i64, batch_size: i32) -> CommandAck {
    let mut ack = CommandAck { txnid_least_bits: Some(1), txnid_most_bits: Some(0), ..ack(unacked) };
    ack.message_id[0].batch_size = Some(batch_size);
    ack
}

/// Returns the entry, the ack set and whether it is transactional, for each id that is sent to the broker.
fn sent(acks: &mut Acks, ack: CommandAck) -> Vec<(u64, Vec<i64>, bool)> {
    let ids = |ack: CommandAck| {
        ack.message_id.into_iter().map(move |id| (id.entry_id, id.ack_set, ack.txnid_most_bits.is_some()))
    };
    acknowledge(acks, ack).to_broker.into_iter().flat_map(ids).collect()
}

#[test]
fn completes_a_masked_batch_with_its_last_shown_message() {
    let mut acks = consumer(Masking::Always, true);
    assert_eq!(deliver(&mut acks, MASKED, &[1, 4], &[]), [0b01_0010]);
    assert_eq!(sent(&mut acks, ack(0b11_1101)), [(5, vec![0b01_0000], false)]);
    assert_eq!(sent(&mut acks, ack(0b10_1111)), [(5, vec![], false)]);
    assert!(acks.batches.is_empty());
    assert_eq!(sent(&mut acks, ack(0b10_1111)), [(5, vec![0b10_1111], false)], "true indexes are relayed");
}

#[test]
fn applies_indexes_of_a_rewritten_batch_until_it_has_a_second_numbering() {
    let mut acks = consumer(Masking::Never, false);
    deliver(&mut acks, Layout::Rewritten, &[1, 2, 4], &[]);
    assert_eq!(sent(&mut acks, ack(0b110)), [(5, vec![0b01_0100], false)]);
    assert_eq!(deliver(&mut acks, Layout::Rewritten, &[1, 2, 4], &[0b01_0100]), [0b110]);
    assert!(deliver(&mut acks, Layout::Rewritten, &[0, 2, 4], &[0b01_0100]).is_empty());
    assert_eq!(sent(&mut acks, ack(0b100)), []);
}

#[test]
fn drops_indexes_of_the_backlog_but_answers_and_sends_no_ack_set() {
    let mut acks = consumer(Masking::Never, true);
    deliver(&mut acks, Layout::Rewritten, &[1, 4], &[]);
    let Effects { to_broker, to_client, .. } = acknowledge(&mut acks, ack(0b10));
    assert_eq!((to_broker, to_client), (vec![], response(&ack(0b10), false)));
    assert_eq!(handle(&mut acks, Event::Closed).advice, Some(advice::DROPPED_INDEX_ACKS));
    assert!(deliver(&mut acks, Layout::Rewritten, &[1, 4], &[0b01_0000]).is_empty());
}

#[test]
fn partial_cumulative_acknowledgement_of_a_rewritten_batch_covers_only_earlier_entries() {
    let mut acks = consumer(Masking::Never, false);
    deliver(&mut acks, Layout::Rewritten, &[1, 4], &[]);
    let cumulative = CommandAck { ack_type: AckType::Cumulative.into(), ..ack(0b10) };
    assert_eq!(sent(&mut acks, cumulative), [(4, vec![], false)]);
}

#[test]
fn padding_tells_a_masked_batch_from_one_that_an_earlier_connection_rewrote() {
    let mut acks = consumer(Masking::ByDefault, true);
    assert_eq!(form(&mut acks), Form::Padded { even_if_whole: true });
    assert_eq!(sent(&mut acks, ack(0b110)), []);
    deliver(&mut acks, Layout::Masked { slots: 7 }, &[1, 3, 5], &[]);
    assert_eq!(sent(&mut acks, ack(0b110)), []);
    assert_eq!(sent(&mut acks, ack(0b101_1111)), [(5, vec![0b00_1010], false)]);
}

/// Returns whether the batch goes back to the broker once the client has had time to complete it.
fn is_returned(acks: &mut Acks) -> bool {
    assert!(acks.grouping.tick(Instant::now()).is_empty());
    acks.grouping.tick(Instant::now() + grouping::RETURN_DELAY).contains(&AT)
}

#[test]
fn batch_in_an_unknown_numbering_waits_for_grouped_acknowledgements() {
    let (batch, now) = (delivery(Layout::Rewritten, &[1, 4], &[]), Instant::now());
    for is_backlog in [false, true] {
        let mut acks = consumer(Masking::WithIndexAcks, is_backlog);
        acks.grouping = Grouping::after_subscribe(now);
        assert_eq!(acks.deliver(&batch, now).is_none(), is_backlog);
        acks.grouping.tick(acks.grouping.next_timer().unwrap());
        assert!(acks.deliver(&batch, now).is_some());
    }
}

#[test]
fn rewritten_batch_returns_once_dropped_acknowledgements_have_named_all_its_messages() {
    let mut acks = consumer(Masking::WithIndexAcks, true);
    deliver(&mut acks, Layout::Rewritten, &[1, 2, 4], &[]);
    for (unacked, expected) in [(0b110, false), (0b101, false), (0b001, true)] {
        assert_eq!(sent(&mut acks, ack(unacked)), []);
        assert_eq!(is_returned(&mut acks), expected);
    }
    assert!(form(&mut acks).is_rewritten(), "it must keep its numbering");
}

#[test]
fn stored_batch_returns_if_only_a_dropped_acknowledgement_has_named_its_last_message() {
    let mut acks = consumer(Masking::WithIndexAcks, true);
    deliver(&mut acks, Layout::Stored, &[0, 1, 2, 3, 4, 5], &[]);
    assert_eq!(sent(&mut acks, ack(0b01_1111)), []);
    assert_eq!(sent(&mut acks, ack(0b10_0000)), [(5, vec![0b10_0000], false)]);
    assert!(is_returned(&mut acks));
}

#[test]
fn trimmed_batch_is_acknowledged_in_the_stored_numbering() {
    let reader = || {
        let reader =
            Subscriber { is_reader: true, record: None, ..subscriber(client(Masking::Always), false, &[]) };
        let mut acks = filtered(reader, USUAL);
        assert_eq!(form(&mut acks), Form::Trimmed);
        assert_eq!(deliver(&mut acks, Layout::Masked { slots: 4 }, &[1, 3], &[]), [0b1010]);
        acks
    };
    assert_eq!(sent(&mut reader(), ack(0b1101)), [(5, vec![0b1000], false)]);
    // Each transactional acknowledgement names the rejected messages at most once, or they would conflict.
    let mut acks = reader();
    assert_eq!(sent(&mut acks, in_transaction(0b1101, 4)), [(5, vec![0b00_1000], true)]);
    assert_eq!(sent(&mut acks, in_transaction(0b0111, 4)), [(5, vec![0b11_0111], true)]);
}

#[test]
fn masked_batch_returns_unless_its_own_acknowledgements_complete_it() {
    let whole_entry = || individual(1, vec![whole(AT)]);
    for (late, is_completed) in [(ack(0b10), false), (ack(0b10), true), (whole_entry(), false)] {
        let mut acks = consumer(Masking::ByDefault, true);
        deliver(&mut acks, Layout::Masked { slots: 7 }, &[1, 5], &[]);
        assert_eq!(sent(&mut acks, late), []);
        let last = if is_completed {
            ack(0b101_1101)
        } else {
            assert!(is_returned(&mut acks));
            deliver(&mut acks, Layout::Masked { slots: 7 }, &[1, 5], &[]);
            whole_entry()
        };
        assert_eq!(sent(&mut acks, last), [(5, vec![], false)]);
        assert!(!is_returned(&mut acks));
    }
}

#[test]
fn index_acknowledgements_lead_to_masked_batches_where_that_is_safe() {
    let usual = USUAL;
    let java = client(Masking::WithIndexAcks);
    let declining = BatchSupport { declines_masking: true, ..java };
    let marked = &[Mark::OptionalIndexAcks, Mark::NoIndexAcks][..];
    // Whether batches are masked at the start, and after an index acknowledgement.
    for (case, client, is_shared, marks, circumstances, expected) in [
        ("first consumer", java, true, &[][..], usual, [false, true]),
        ("later consumer", java, true, marked, usual, [true, true]),
        ("after Java 4.1", java, true, &[Mark::IndexAcks], usual, [false, true]),
        (
            "before the mark",
            java,
            true,
            &[],
            Circumstances { is_confirmed_here: true, ..usual },
            [true, true],
        ),
        ("declined, with a table", declining, true, &[], WITH_TABLE, [false, true]),
        ("declined", declining, true, marked, usual, [false, false]),
        ("C++, Exclusive", client(Masking::Never), false, marked, usual, [false, false]),
        ("C++, Shared", client(Masking::Never), true, marked, usual, [false, false]),
    ] {
        let mut acks = filtered(subscriber(client, is_shared, marks), circumstances);
        let at_start = acks.forms.stays_masked();
        handle(&mut acks, Event::Acknowledged(ack(0b10), circumstances));
        assert_eq!([at_start, acks.forms.stays_masked()], expected, "{case}");
        assert_eq!(acks.forms.is_confirmed(), expected[1], "{case}");
    }
}

#[test]
fn unfiltered_acknowledgement_into_a_batch_is_marked_for_every_filter_that_allows_masking() {
    let (java, default) = (client(Masking::WithIndexAcks), client(Masking::ByDefault));
    let declining = BatchSupport { declines_masking: true, ..java };
    let new_marks = |client, marks: &[Mark]| {
        let mut acks = Acks::subscribed(subscriber(client, false, marks));
        let mut new_marks = || acks.handle(Event::RelayedAckIntoBatch, Instant::now()).detached_marks;
        let first = new_marks();
        assert_eq!(new_marks(), [], "each is requested once");
        first
    };
    // Whether a later consumer starts with masked batches, behind a filter without a table and with one.
    for (case, client, earlier, expected) in [
        ("usual", java, &[][..], [true, true]),
        ("declined", declining, &[], [false, true]),
        ("Java 4.1 after a silent consumer", default, &[Mark::NoIndexAcks], [true, true]),
    ] {
        let marks = [earlier, &new_marks(client, earlier)].concat();
        let starts_masked = [USUAL, WITH_TABLE].map(|circumstances| {
            filtered(subscriber(client, false, &marks), circumstances).forms.stays_masked()
        });
        assert_eq!(starts_masked, expected, "{case}");
        assert_eq!(new_marks(client, &marks), [], "{case}");
    }
    for unaffected in [default, client(Masking::Never)] {
        assert_eq!(new_marks(unaffected, &[]), []);
    }
}

#[test]
fn cumulative_index_acknowledgement_is_marked_while_masking_is_declined() {
    let declining = BatchSupport { declines_masking: true, ..client(Masking::WithIndexAcks) };
    let mut acks = filtered(subscriber(declining, false, &[]), USUAL);
    for (ack_type, marks) in [(AckType::Individual, &[][..]), (AckType::Cumulative, &[Mark::IndexAcks])] {
        let ack = CommandAck { ack_type: ack_type.into(), ..ack(0b10) };
        acks.handle(Event::Acknowledged(ack, USUAL), Instant::now());
        assert_eq!(acks.forms.unrecorded(), marks);
    }
    assert!(!acks.forms.stays_masked());
    assert_eq!(handle(&mut acks, Event::Dropped).detached_marks, [Mark::IndexAcks]);
}

#[test]
fn first_batches_keep_their_numbering_until_the_filter_changes_and_are_reported() {
    let mut acks = consumer(Masking::WithIndexAcks, false);
    deliver(&mut acks, Layout::Rewritten, &[1, 4], &[]);
    assert_eq!(acks.risk(), None);
    assert_eq!(sent(&mut acks, ack(0b10)), [(5, vec![0b01_0000], false)]);
    assert_eq!(acks.risk(), Some(advice::REWRITTEN_INDEX_ACKS));
    handle(&mut acks, Event::Filtered(WITH_TABLE));
    assert_eq!(acks.risk(), Some(advice::FIRST_BATCHES));
    assert!(form(&mut acks).is_rewritten());
    handle(&mut acks, Event::FiltersChanged(USUAL));
    assert_eq!(form(&mut acks), Form::Padded { even_if_whole: true });
    assert_eq!(sent(&mut acks, ack(0b01)), [(5, vec![], false)]);
    assert_eq!(acks.risk(), None);
}

#[test]
fn partial_cumulative_acknowledgement_is_applied_if_the_rest_returns_masked() {
    let mut acks = consumer(Masking::WithIndexAcks, false);
    handle(&mut acks, Event::Filtered(WITH_TABLE));
    deliver(&mut acks, Layout::Rewritten, &[1, 4], &[]);
    let cumulative = CommandAck { ack_type: AckType::Cumulative.into(), ..ack(0b10) };
    assert_eq!(sent(&mut acks, cumulative), [(5, vec![0b01_0000], false)]);
    assert!(!form(&mut acks).is_rewritten());
}

#[test]
fn ack_set_of_the_broker_replaces_a_mark_that_a_stale_record_cannot_have() {
    for is_stale in [false, true] {
        let java = subscriber(client(Masking::WithIndexAcks), false, &[]);
        let record = Some(Record { is_stale, ..Record::default() });
        let mut acks = filtered(Subscriber { record, ..java }, USUAL);
        assert!(form(&mut acks).is_rewritten());
        let form = acks.receive(&delivery(MASKED, &[], &[0b01_0000]).entry);
        assert_eq!(form.is_rewritten(), !is_stale);
    }
}

#[test]
fn first_rewritten_batch_waits_for_the_record() {
    let mut acks = filtered(subscriber(BatchSupport::default(), true, &[]), USUAL);
    let batch = delivery(Layout::Rewritten, &[1], &[]);
    assert_eq!(
        (acks.deliver(&batch, Instant::now()), acks.forms.unrecorded()),
        (None, &[Mark::Rewritten][..])
    );
    handle(&mut acks, Event::Recorded(Mark::Rewritten));
    assert!(acks.deliver(&batch, Instant::now()).is_some());
}

/// Returns a Java 4.0 consumer that gets masked batches, because an earlier one has acknowledged by index.
fn assuming() -> Acks {
    let marks = [Mark::Rewritten, Mark::OptionalIndexAcks];
    let mut acks = filtered(subscriber(client(Masking::WithIndexAcks), true, &marks), USUAL);
    handle(&mut acks, Event::TopicEnd(Position { entry: 4, ..AT }));
    acks
}

/// Returns such a consumer that has received a masked batch, and then its resend.
fn asked() -> Acks {
    let mut acks = assuming();
    deliver(&mut acks, MASKED, &[1, 4], &[]);
    assert!(handle(&mut acks, Event::Tick).resend.is_none());
    assert!(acks.handle(Event::Tick, acks.next_timer().unwrap()).resend.is_some());
    assert!(deliver(&mut acks, Layout::Aligned { slots: 3 }, &[1, 4], &[]).is_empty());
    acks
}

#[test]
fn answer_to_a_resend_brings_masked_batches_back_aligned_and_new_ones_rewritten() {
    let (mut acks, mut other) = (asked(), delivery(MASKED, &[2, 3], &[]));
    other.entry.command.message_id.entry_id += 1;
    acks.deliver(&other, Instant::now()).unwrap();
    assert_eq!(sent(&mut acks, individual(1, vec![whole(AT)])), [(5, vec![], false)]);
    assert_eq!(handle(&mut acks, Event::Tick).redeliveries, [[]]);
    assert_eq!(acks.receive(&other.entry), Form::Aligned { max_ordered_bytes: 100 });
    other.entry.command.message_id.entry_id += 1;
    assert_eq!(acks.receive(&other.entry), Form::Rewritten { unbatches: true });
}

#[test]
fn only_the_stored_indexes_of_a_resend_are_applied() {
    let mut acks = asked();
    assert_eq!(sent(&mut acks, ack(0b10)), []);
    assert!(is_returned(&mut acks) && !form(&mut acks).is_rewritten());
    // The client has merged an acknowledgement of the resend's first slot into one of the masked batch.
    assert_eq!(sent(&mut acks, ack(0b10_1110)), [(5, vec![0b00_0010], false)]);
    // A resend can have as many slots as the stored batch.
    assert_eq!(sent(&mut asked(), in_transaction(0b11_1110, 6)), []);
    assert_eq!(sent(&mut asked(), in_transaction(0b10_1111, 6)), [(5, vec![0b10_1111], true)]);
    let refusal = acknowledge(&mut asked(), in_transaction(0b10, 2));
    assert_eq!((refusal.to_broker, refusal.to_client), (vec![], response(&in_transaction(0b10, 2), true)));
}

#[test]
fn transaction_acknowledges_hidden_messages_with_the_first_accepted_one() {
    for (layout, size, first, second) in
        [(MASKED, 6, 0b11_1101, 0b10_1111), (Layout::Rewritten, 2, 0b10, 0b01)]
    {
        let mut acks = consumer(Masking::WithIndexAcks, false);
        deliver(&mut acks, layout, &[1, 4], &[]);
        assert_eq!(sent(&mut acks, in_transaction(second, size)), [(5, vec![0b10_1111], true)]);
        assert_eq!(sent(&mut acks, in_transaction(first, size)), [(5, vec![0b01_0000], true)]);
        deliver(&mut acks, layout, &[1, 4], &[0b01_0000]);
        let again = sent(&mut acks, in_transaction(first, size));
        assert_eq!(again, [(5, vec![0b01_0000], true)], "its transaction may have been aborted");
    }
}

#[test]
fn transaction_states_the_size_of_a_whole_batch() {
    let mut acks = consumer(Masking::Always, false);
    deliver(&mut acks, MASKED, &[1], &[]);
    let translated = acknowledge(&mut acks, in_transaction(0b11_1101, 6));
    assert_eq!(translated.to_broker[0].message_id, [MessageIdData { batch_size: Some(6), ..whole(AT) }]);
}

#[test]
fn hidden_messages_are_acknowledged_ahead_only_if_the_broker_applies_that() {
    for (is_supported, rest) in [(true, 0b11_1101), (false, 0b01_0000)] {
        let mut acks = consumer(Masking::Always, false);
        acks.hidden = MAX_HIDDEN;
        deliver(&mut acks, MASKED, &[1, 4], &[]);
        assert!(acks.needs_index_ack_support() && acks.take_rejections().is_empty());
        acks.set_index_ack_support(is_supported);
        assert_eq!(acks.take_rejections().len(), usize::from(is_supported));
        assert_eq!(sent(&mut acks, in_transaction(0b11_1101, 6)), [(5, vec![rest], true)]);
    }
}

#[test]
fn leaves_messages_that_the_broker_did_not_offer_to_their_transaction() {
    let mut acks = consumer(Masking::Always, true);
    deliver(&mut acks, MASKED, &[2], &[0b11_1110]);
    assert_eq!(sent(&mut acks, ack(0b11_1011)), [(5, vec![0b00_0001], false)]);
    let again = sent(&mut acks, in_transaction(0b11_1110, 6));
    assert_eq!(again.last(), Some(&(5, vec![0b11_1110], true)), "the broker must see the conflict");
}

#[test]
fn fails_a_transactional_acknowledgement_in_an_unknown_numbering_and_masks_the_redelivery() {
    let mut acks = consumer(Masking::WithIndexAcks, true);
    deliver(&mut acks, Layout::Rewritten, &[1, 4], &[]);
    let Effects { to_broker, to_client, .. } = acknowledge(&mut acks, in_transaction(0b10, 2));
    assert_eq!((to_broker, to_client), (vec![], response(&in_transaction(0b10, 2), true)));
    assert_eq!(handle(&mut acks, Event::Tick).redeliveries, [[AT]]);
    assert!(!form(&mut acks).is_rewritten());
}

#[test]
fn earlier_masked_batch_is_requested_again_if_the_latest_has_moved() {
    let mut acks = assuming();
    let mut latest = delivery(MASKED, &[2, 3], &[]);
    latest.entry.command.message_id.entry_id += 1;
    deliver(&mut acks, MASKED, &[1, 4], &[]);
    acks.deliver(&latest, Instant::now()).unwrap();
    handle(&mut acks, Event::RedeliveryRequested(&[latest.entry.position()]));
    let effects = acks.handle(Event::Tick, acks.forms.resend_due().unwrap());
    assert!(effects.resend.is_none());
    assert_eq!((effects.redeliveries, acks.forms.resend_due()), (vec![vec![AT]], None));
}

#[test]
fn request_for_everything_is_warned_of_after_a_masked_batch_was_completed() {
    for keeps_masked_timers in [false, true] {
        let client = BatchSupport { keeps_masked_timers, ..client(Masking::ByDefault) };
        let mut acks = filtered(subscriber(client, false, &[Mark::IndexAcks]), USUAL);
        deliver(&mut acks, MASKED, &[1, 4], &[]);
        assert_eq!(handle(&mut acks, Event::RedeliveryRequested(&[])).warning, None);
        acknowledge(&mut acks, ack(0b10_1101));
        assert_eq!(handle(&mut acks, Event::RedeliveryRequested(&[])).warning.is_some(), keeps_masked_timers);
    }
}

#[test]
fn silence_of_a_client_whose_option_is_on_by_default_only_causes_a_warning() {
    for marks in [&[][..], &[Mark::NoIndexAcks]] {
        let mut acks = filtered(subscriber(client(Masking::ByDefault), false, marks), USUAL);
        deliver(&mut acks, MASKED, &[1, 4], &[]);
        assert_eq!((acks.risk(), handle(&mut acks, Event::Closed).detached_marks), (None, vec![]));
        let effects = acks.handle(Event::Tick, acks.next_timer().unwrap());
        assert!(effects.resend.is_none() && effects.redeliveries.is_empty());
        assert_eq!((acks.risk(), form(&mut acks)), (Some(NO_INDEX_ACKS), Form::Masked));
        acknowledge(&mut acks, ack(0b11_1101));
        assert_eq!(acks.risk(), None);
    }
}

#[test]
fn only_the_sought_entry_of_a_consumer_of_rewritten_batches_changes_its_form() {
    let filled =
        |slots| Form::Filled { fill: Fill { slots, max_bytes: 200 }, may_mask: false, is_aligned: false };
    let other = Position { entry: 6, ..AT };
    for (masking, points, redeliveries, expected) in [
        (Masking::Never, &[(other, 3, false)][..], 0, Form::Rewritten { unbatches: true }),
        (Masking::Never, &[(AT, 3, false), (AT, 5, false), (other, 6, false)], 0, filled(5)),
        (Masking::Never, &[(AT, Fill::ALL, true)], 0, Form::Padded { even_if_whole: false }),
        (Masking::Never, &[(AT, Fill::ALL, true)], 1, filled(Fill::ALL)),
        (Masking::Always, &[(AT, 3, false)], 0, Form::Masked),
    ] {
        let point = |&(position, slots, prefers_mask)| ResumePoint { position, slots, prefers_mask };
        let resume_points = points.iter().map(point).collect();
        let mut acks =
            filtered(Subscriber { resume_points, ..subscriber(client(masking), true, &[]) }, USUAL);
        let mut entry = delivery(MASKED, &[], &[]).entry;
        entry.command.redelivery_count = Some(redeliveries);
        assert_eq!(acks.receive(&entry), expected);
    }
}

#[test]
fn completion_of_a_copy_with_another_numbering_is_dropped_and_the_batch_returns() {
    let dotpulsar = BatchSupport { completes_oldest_copy: true, ..BatchSupport::default() };
    let (narrow, wide) = ((Layout::Rewritten, &[1, 2][..]), (Layout::Stored, &[0, 1, 2, 3, 4, 5][..]));
    for (copies, is_applied) in [
        ([narrow; 3], true),
        ([wide; 3], true),
        ([narrow, wide, narrow], false),
        ([wide, narrow, wide], false),
    ] {
        let mut acks = filtered(subscriber(dotpulsar, true, &[Mark::Rewritten]), USUAL);
        let ids = copies.map(|(layout, accepted)| {
            acks.deliver(&delivery(layout, accepted, &[]), Instant::now()).unwrap().0.message_id
        });
        let mut completes =
            |id: &MessageIdData| acknowledge(&mut acks, individual(1, vec![id.clone()])).to_broker;
        assert_eq!(completes(&ids[0]), Vec::from_iter(is_applied.then(|| individual(1, vec![whole(AT)]))));
        assert_eq!(is_returned(&mut acks), !is_applied);
        assert_eq!(sent(&mut acks, individual(1, vec![ids[2].clone()])), [(5, vec![], false)]);
    }
}
