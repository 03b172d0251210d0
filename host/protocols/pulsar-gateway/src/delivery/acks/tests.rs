use bytes::Bytes;
use weir_pipeline::{Clearance, EntryTask, PartialBatches, Recipient, TaskAction};
use weir_pulsar_common::{BatchSupport, Masking};
use weir_state::Mark;

use super::*;
use crate::delivery::advice;
use crate::delivery::batch_form::Circumstances;

const AT: Position = Position { ledger: 3, entry: 5 };
const MASKED: Layout = Layout::Masked { slots: 6 };

fn client(masking: Masking) -> BatchSupport {
    BatchSupport { masking, skips_hidden: true, is_java: true, ..BatchSupport::default() }
}

/// Returns a consumer of a subscription that has had rewritten batches. The topic ended before or at [`AT`].
fn consumer(masking: Masking, is_backlog: bool) -> Acks {
    let marks = vec![Mark::Rewritten, Mark::IndexAcks, Mark::NoIndexAcks, Mark::Transactions];
    let client = client(masking);
    let mut earlier = EarlierDeliveries::new(masking != Masking::Always);
    earlier.end_at(Position { entry: 4 + u64::from(is_backlog), ..AT });
    Acks::new(FormChooser::new(client, true, 100, Some(marks)), earlier)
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
    Delivery { entry, bytes, layout, accepted: Indexes::Only(accepted.into()) }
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
    acks.translate(ack, Instant::now()).to_broker.into_iter().flat_map(ids).collect()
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
    let expected = Translated { to_client: response(&ack(0b10), false), ..Translated::default() };
    assert_eq!(acks.translate(ack(0b10), Instant::now()), expected);
    assert!(acks.makes_no_progress());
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
fn padding_tells_a_masked_batch_from_one_that_an_earlier_release_rewrote() {
    let mut acks = consumer(Masking::ByDefault, true);
    assert_eq!(acks.form(&delivery(MASKED, &[], &[]).entry), Form::Padded { even_if_whole: true });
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
    assert!(acks.form(&delivery(MASKED, &[], &[]).entry).is_rewritten(), "it must keep its numbering");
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
        let mut acks = consumer(Masking::Always, true);
        acks.forms.is_reader = true;
        assert_eq!(acks.form(&delivery(MASKED, &[], &[]).entry), Form::Trimmed);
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
fn partial_cumulative_acknowledgement_is_not_applied_beside_an_older_release() {
    for (is_upgrading, expected) in [(false, (5, vec![0b01_0000], false)), (true, (4, vec![], false))] {
        let mut acks = consumer(Masking::ByDefault, false);
        acks.may_meet_older_release = is_upgrading;
        deliver(&mut acks, MASKED, &[1, 4], &[]);
        let cumulative = CommandAck { ack_type: AckType::Cumulative.into(), ..ack(0b11_1100) };
        assert_eq!(sent(&mut acks, cumulative), [expected]);
    }
}

#[test]
fn index_acknowledgements_lead_to_masked_batches_where_that_is_safe() {
    let usual = Circumstances::default();
    let upgrading = Circumstances { has_older_peers: true, ..usual };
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
        ("upgrade", java, true, &[], upgrading, [false, false]),
        ("going back", java, true, marked, upgrading, [true, true]),
        (
            "table in an upgrade",
            java,
            true,
            &[],
            Circumstances { reads_tables: true, ..upgrading },
            [false, true],
        ),
        ("declined", declining, true, marked, usual, [false, false]),
        ("C++, Exclusive", client(Masking::Never), false, &[], usual, [false, true]),
        ("C++, Shared", client(Masking::Never), true, marked, usual, [false, false]),
    ] {
        let mut forms = FormChooser::new(client, is_shared, 100, Some(marks.into()));
        forms.expect_changes(circumstances);
        let at_start = forms.stays_masked();
        forms.observe(&ack(0b10), Instant::now());
        assert_eq!([at_start, forms.stays_masked()], expected, "{case}");
        assert_eq!(forms.is_confirmed(), expected[1], "{case}");
    }
}

#[test]
fn unfiltered_acknowledgement_into_a_batch_is_marked_for_every_filter_that_allows_masking() {
    let java = client(Masking::WithIndexAcks);
    let declining = BatchSupport { declines_masking: true, ..java };
    // Whether a later consumer starts with masked batches, behind a filter without a table and with one.
    for (case, client, has_older_peers, expected) in [
        ("usual", java, false, [true, true]),
        ("upgrade", java, true, [false, true]),
        ("declined", declining, false, [false, true]),
    ] {
        let marks = FormChooser::marks_for_earlier_ack(client, Vec::new(), has_older_peers);
        let starts_masked = [false, true].map(|reads_tables| {
            let mut forms = FormChooser::new(client, false, 100, Some(marks.clone()));
            forms.expect_changes(Circumstances { reads_tables, has_older_peers, ..Circumstances::default() });
            forms.stays_masked()
        });
        assert_eq!(starts_masked, expected, "{case}");
        assert_eq!(FormChooser::marks_for_earlier_ack(client, marks, has_older_peers), [], "{case}");
    }
    assert_eq!(FormChooser::marks_for_earlier_ack(client(Masking::ByDefault), Vec::new(), false), []);
}

#[test]
fn cumulative_index_acknowledgement_is_marked_while_masking_is_declined() {
    let declining = BatchSupport { declines_masking: true, ..client(Masking::WithIndexAcks) };
    let mut forms = FormChooser::new(declining, false, 100, Some(Vec::new()));
    forms.expect_changes(Circumstances::default());
    forms.observe(&ack(0b10), Instant::now());
    assert_eq!(forms.unrecorded(), None);
    forms.observe(&CommandAck { ack_type: AckType::Cumulative.into(), ..ack(0b10) }, Instant::now());
    assert_eq!(forms.unrecorded(), Some(Mark::IndexAcks));
    assert!(!forms.stays_masked());
}

#[test]
fn first_batches_keep_their_numbering_until_the_filter_changes_and_are_reported() {
    let mut acks = consumer(Masking::WithIndexAcks, false);
    let (entry, risk) =
        (delivery(MASKED, &[], &[]).entry, |acks: &Acks| acks.forms.risk(acks.holds_rewritten()));
    deliver(&mut acks, Layout::Rewritten, &[1, 4], &[]);
    assert_eq!(risk(&acks), None);
    assert_eq!(sent(&mut acks, ack(0b10)), [(5, vec![0b01_0000], false)]);
    assert_eq!(risk(&acks), Some(advice::REWRITTEN_INDEX_ACKS));
    acks.forms.expect_changes(Circumstances::default());
    assert_eq!(risk(&acks), Some(advice::FIRST_BATCHES));
    assert!(acks.form(&entry).is_rewritten());
    acks.forms.change_filters();
    assert_eq!(acks.form(&entry), Form::Padded { even_if_whole: true });
    assert_eq!(sent(&mut acks, ack(0b01)), [(5, vec![], false)]);
    assert_eq!(risk(&acks), None);
}

#[test]
fn partial_cumulative_acknowledgement_is_applied_if_the_rest_returns_masked() {
    let mut acks = consumer(Masking::WithIndexAcks, false);
    acks.forms.expect_changes(Circumstances::default());
    deliver(&mut acks, Layout::Rewritten, &[1, 4], &[]);
    let cumulative = CommandAck { ack_type: AckType::Cumulative.into(), ..ack(0b10) };
    assert_eq!(sent(&mut acks, cumulative), [(5, vec![0b01_0000], false)]);
    assert!(!acks.form(&delivery(MASKED, &[], &[]).entry).is_rewritten());
}

#[test]
fn ack_set_of_the_broker_replaces_a_mark_that_a_local_record_cannot_have() {
    for is_record_local in [false, true] {
        let mut forms = FormChooser::new(client(Masking::WithIndexAcks), false, 100, Some(Vec::new()));
        forms.expect_changes(Circumstances { is_record_local, ..Circumstances::default() });
        forms.receive(&delivery(MASKED, &[], &[]).entry);
        assert!(!forms.stays_masked());
        forms.receive(&delivery(MASKED, &[], &[0b01_0000]).entry);
        assert_eq!(forms.stays_masked(), is_record_local);
    }
}

#[test]
fn first_rewritten_batch_waits_for_the_record() {
    let forms = FormChooser::new(BatchSupport::default(), true, 0, Some(Vec::new()));
    let (mut acks, batch) =
        (Acks::new(forms, EarlierDeliveries::new(false)), delivery(Layout::Rewritten, &[1], &[]));
    assert_eq!(
        (acks.deliver(&batch, Instant::now()), acks.forms.unrecorded()),
        (None, Some(Mark::Rewritten))
    );
    acks.forms.recorded(Mark::Rewritten);
    assert!(acks.deliver(&batch, Instant::now()).is_some());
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
    let translated = acks.translate(in_transaction(0b11_1101, 6), Instant::now());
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
    let refusal = response(&in_transaction(0b10, 2), true);
    let expected = Translated { to_broker: vec![], to_client: refusal, returned: vec![AT] };
    assert_eq!(acks.translate(in_transaction(0b10, 2), Instant::now()), expected);
    assert!(!acks.form(&delivery(MASKED, &[], &[]).entry).is_rewritten());
}
