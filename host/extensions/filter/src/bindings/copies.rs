//! Which topics hold the copies of a required binding's messages.

use weir_text::ShellCommand;
use weir_types::TopicName;
use weir_types::message::Claims;

use super::{BindingMap, Bindings, Entry};
use crate::binding::Binding;
use crate::pattern::{TopicPattern, literal};
use crate::retry_topic::{has_suffix_of_copies, is_named_after, sources_of};

/// What is known about the messages of a topic that claim a source.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Holding {
    /// They are copies, so the source's binding changes them.
    Copies,
    /// They may be copies, or other messages with forwarded properties. One that the binding would change fails.
    Unknown,
    /// They are no copies, or none that needs the binding.
    NoCopies,
}

/// Returns the two commands that end [`Holding::Unknown`] for a required binding and a base topic.
pub fn ways_to_state_copies(binding: &str, topic: &TopicName) -> String {
    // A shell command is easier to read without backslashes.
    let pattern = literal(topic.without_domain()).replace(r"\-", "-").replace(r"\.", "[.]");
    let [has_copies, has_none] = ["--copies-in", "--no-copies-in"].map(|option| {
        ShellCommand::new("weir filter bind").option("--required", binding).option(option, &pattern)
    });
    format!(
        "if this topic holds that one's retries or dead letters, run `{has_copies}`; if it does not, run `{has_none}`"
    )
}

impl Bindings {
    /// Returns what is known about the messages of `topic` that claim `source`, which a required binding covers.
    pub fn holding(&self, binding: &Binding, topic: &TopicName, source: &TopicName) -> Holding {
        let (table, topic) = (self.table.load(), topic.base());
        let Some(entry) = table.all.get(&binding.id()) else { return Holding::Unknown };
        // The source can itself be a retry topic of the one that the binding names.
        let has_its_name = || {
            let named = sources_of(source).into_iter().filter(|it| entry.names(it));
            named.chain([source.clone()]).any(|it| is_named_after(&topic, &it))
        };
        if let Some(stated) = entry.stated_holding(&topic) {
            stated
        } else if has_its_name() {
            Holding::Copies
        } else if table.findings.had_exemptions() {
            Holding::Unknown
        } else {
            // Every consumer has received redacted messages, and so has copied no original.
            Holding::NoCopies
        }
    }

    /// Returns what `copies-in` and `no-copies-in` of a binding in the table say about a topic.
    pub(crate) fn stated_holding(&self, binding: &Binding, topic: &TopicName) -> Option<Holding> {
        self.table.load().all.get(&binding.id())?.stated_holding(&topic.base())
    }

    /// Returns whether the target of a binding in the table is a topic, or matches it.
    pub(crate) fn names(&self, binding: &Binding, topic: &TopicName) -> bool {
        self.table.load().all.get(&binding.id()).is_some_and(|entry| entry.names(&topic.base()))
    }

    /// Like [`names`](Self::names), but a required binding also covers the retry and dead-letter topics of its own.
    pub(crate) fn covers(&self, binding: &Binding, topic: &TopicName) -> bool {
        let sources = if binding.required.is_some() { sources_of(topic) } else { Vec::new() };
        sources.iter().chain([topic]).any(|it| self.names(binding, it))
    }

    /// Returns whether a required binding covers a topic only by a name that a longer claim refutes. For example,
    /// `orders-returns-s-DLQ` fits both `orders` and `orders-returns`. A shorter claim may just have been forwarded.
    pub(crate) fn is_refuted(&self, binding: &Binding, topic: &TopicName, claims: &Claims) -> bool {
        let fitting = sources_of(topic);
        let longest = |is_wanted: &dyn Fn(&TopicName) -> bool| {
            fitting.iter().filter(|it| is_wanted(it)).map(|it| it.local().len()).max()
        };
        !self.names(binding, topic)
            && self.stated_holding(binding, topic) != Some(Holding::Copies)
            && longest(&|it| claims.contains(it)) > longest(&|it| self.names(binding, it))
    }
}

impl Entry {
    fn stated_holding(&self, base: &TopicName) -> Option<Holding> {
        if matches_any(&self.copies_in, base) {
            return Some(Holding::Copies);
        }
        matches_any(&self.no_copies_in, base).then_some(Holding::NoCopies)
    }
}

impl BindingMap {
    /// Returns whether a topic can hold [known copies](Holding::Copies) for some required binding.
    pub(super) fn may_hold_known_copies(&self, topic: &TopicName) -> bool {
        let topic = topic.base();
        let namespace = has_suffix_of_copies(&topic).then(|| format!("{}/", topic.namespace()));
        let is_near = |entry: &Entry| namespace.as_ref().is_some_and(|prefix| entry.may_cover(prefix));
        self.required().any(|entry| is_near(entry) || matches_any(&entry.copies_in, &topic))
    }
}

fn matches_any(patterns: &[TopicPattern], base: &TopicName) -> bool {
    patterns.iter().any(|pattern| pattern.covers(base))
}
