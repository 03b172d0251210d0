//! The differences from Pulsar that the manual lists, and the evidence by which the model recognises them.
//!
//! The rules restate the manual. They read neither the gateway's state nor the subscription's record.

use std::collections::BTreeSet;

use weir_pulsar_common::Masking;

use super::Id;
use super::client::{Client, Copy, Library};

const GROUPED_FILTER_CHANGE: &str = "grouped-filter-change";
const BACKLOG_INDEX_ACKS: &str = "backlog-index-acks";
const UNDECLARED_OPTION: &str = "undeclared-option";

/// The filter.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Setting {
    pub(super) is_bound: bool,
    pub(super) rejects_disputed: bool,
    pub(super) reads_table: bool,
}

/// The filters behind which the index acknowledgements that gateways have seen lead to masked batches.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Switch {
    #[default]
    None,
    WithTable,
    All,
}

/// How a copy came about.
#[derive(Clone, Copy)]
pub(super) struct Origin {
    pub(super) connection: usize,
    /// Whether the manual let the gateway rewrite it, when the broker sent it.
    pub(super) may_be_rewritten: bool,
    pub(super) is_aligned: bool,
}

/// What has happened on the subscription.
#[derive(Default)]
pub(super) struct History {
    switch: Switch,
    /// Whether any consumer has received a renumbered or padded batch, and whether any has been taken to have the option off.
    pub(super) has_renumbered: bool,
    pub(super) has_doubted_option: bool,
    /// Whether the gateway has taken this connection's consumer to have the option off.
    pub(super) has_fallen_back: bool,
    /// Whether the application acknowledges both individually and cumulatively.
    pub(super) mixes_acks: bool,
    /// The message that the client has sought.
    pub(super) sought: Option<Id>,
    /// One for each of the client's copies.
    pub(super) origins: Vec<Origin>,
}

impl History {
    /// Takes note of an index acknowledgement that has reached a gateway.
    pub(super) fn add_index_ack(&mut self, library: Library, setting: Setting, is_cumulative: bool) {
        let is_barred =
            library.support().masking == Masking::WithIndexAcks && library.declares == Some(false);
        let switch = match (is_barred && !setting.reads_table, is_cumulative) {
            (false, _) => Switch::All,
            (true, true) => Switch::WithTable,
            (true, false) => Switch::None,
        };
        self.switch = self.switch.max(switch);
    }

    /// Returns whether the manual lets a consumer get a rewritten batch now.
    pub(super) fn allows_rewriting(&self, library: Library, setting: Setting) -> bool {
        let is_masked = match (library.support().masking, self.switch) {
            (Masking::Always | Masking::ByDefault, _) => true,
            (Masking::Never, _) => false,
            _ if self.has_fallen_back => false,
            (Masking::WithIndexAcks, Switch::None) => false,
            (Masking::WithIndexAcks, Switch::WithTable) => setting.reads_table && !self.has_doubted_option,
            (Masking::WithIndexAcks, Switch::All) => setting.reads_table || library.declares.is_none(),
        };
        !is_masked
    }

    /// Returns the difference that explains why a message of this entry is lost.
    pub(super) fn explain_loss(&self, client: &Client, entry: usize) -> Option<&'static str> {
        let copies = || client.copies.iter().zip(&self.origins).filter(|(copy, _)| copy.entry == entry);
        let rewritten = || copies().filter(|(copy, origin)| is_renumbered(copy) && !origin.is_aligned);
        // A batch may return in the numbering that it already has.
        let is_allowed = |copy: &Copy| {
            rewritten().any(|(first, origin)| first.slots == copy.slots && origin.may_be_rewritten)
        };
        let (first, first_origin) = copies().next()?;
        let has_new_verdicts = copies().any(|(copy, _)| messages(copy) != messages(first));
        let has_reconnected = copies().any(|(_, origin)| origin.connection != first_origin.connection);
        let has_two_numberings = match rewritten().next() {
            Some(_) => has_new_verdicts || has_reconnected || self.mixes_acks,
            None => has_new_verdicts && copies().any(|(_, origin)| origin.is_aligned),
        };
        let is_affected = client.library.has_index_acks && client.library.support().merges_index_acks();
        (is_affected && has_two_numberings && rewritten().all(|(copy, _)| is_allowed(copy)))
            .then_some(GROUPED_FILTER_CHANGE)
    }

    /// Returns the difference that explains why an acknowledged message has come again.
    pub(super) fn explain_duplicate(&self, library: Library, is_aligned: bool) -> Option<&'static str> {
        let is_undeclared = library.support().masking == Masking::WithIndexAcks && !library.has_index_acks;
        match library.support().masking {
            Masking::Always => None,
            _ if is_aligned || (is_undeclared && library.declares.is_none()) => Some(UNDECLARED_OPTION),
            _ => (library.has_index_acks && self.has_renumbered).then_some(BACKLOG_INDEX_ACKS),
        }
    }
}

/// Returns whether a message is in another slot than the producer gave it.
fn is_renumbered(copy: &Copy) -> bool {
    (0..).zip(&copy.slots).any(|(slot, index)| index.is_some_and(|index| index != slot))
}

fn messages(copy: &Copy) -> BTreeSet<u32> {
    copy.slots.iter().flatten().copied().collect()
}

#[test]
fn manual_lists_each_difference() {
    let manual = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/batches.md");
    let manual = std::fs::read_to_string(manual).unwrap();
    let section = manual.split("\n## ").find(|text| text.starts_with("Differences from Pulsar\n")).unwrap();
    for name in [GROUPED_FILTER_CHANGE, BACKLOG_INDEX_ACKS, UNDECLARED_OPTION] {
        assert!(section.contains(&format!("| `{name}` |")), "{name}");
    }
}
