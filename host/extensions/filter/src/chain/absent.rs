//! The names that a built-in filter reads, and that no message of a subscription has had. That is what a misspelt name looks
//! like where no preview has seen it, and it fails no message.

use weir_types::ReadName;

use crate::redact::RETRY_PROPERTIES;

/// Number of messages that must all lack a name before it is reported.
pub const ABSENT_AFTER: u64 = 1000;

/// The search of one step.
#[derive(Default)]
pub(crate) struct NameSearch {
    /// Identifies the configuration of the step.
    revision: String,
    messages: u64,
    /// `None` before the first batch.
    absent: Option<Vec<ReadName>>,
}

/// Where a batch has to be searched.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Wanted {
    Nothing,
    Properties,
    /// The payload too, which costs as much as an evaluation, and so ends after [`ABSENT_AFTER`] messages.
    Everything,
}

impl NameSearch {
    /// Prepares for a batch. A filter that accepts a message finds what it needs in the payload, whose other fields may be
    /// optional.
    pub(crate) fn next(&mut self, revision: &str, accepts: bool) -> Wanted {
        if self.revision != revision {
            *self = Self { revision: revision.to_owned(), ..Self::default() };
        }
        let Some(absent) = &mut self.absent else {
            return if accepts { Wanted::Properties } else { Wanted::Everything };
        };
        absent.retain(|name| !(accepts && is_in_payload(name)));
        match absent.iter().any(is_in_payload) {
            true if self.messages < ABSENT_AFTER => Wanted::Everything,
            _ if absent.is_empty() => Wanted::Nothing,
            _ => Wanted::Properties,
        }
    }

    /// Adds a batch in which the search for `wanted` has not found `lacked`.
    pub(crate) fn record(&mut self, wanted: Wanted, messages: usize, mut lacked: Vec<ReadName>) {
        self.messages += messages as u64;
        if let Some(absent) = &mut self.absent {
            return absent.retain(|name| {
                lacked.contains(name) || (is_in_payload(name) && wanted != Wanted::Everything)
            });
        }
        // Only the copies in a retry topic have these.
        lacked
            .retain(|name| !matches!(name, ReadName::Property(name) if RETRY_PROPERTIES.contains(&&**name)));
        self.absent = Some(lacked);
    }

    /// Returns the names to report.
    pub(crate) fn absent(&self) -> &[ReadName] {
        self.absent.as_deref().filter(|_| self.messages >= ABSENT_AFTER).unwrap_or_default()
    }
}

fn is_in_payload(name: &ReadName) -> bool {
    matches!(name, ReadName::Payload(_))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_name_that_every_message_lacks_is_reported() {
        let name = |text: &str| match text.starts_with("payload") {
            true => ReadName::Payload(text.to_owned()),
            false => ReadName::Property(text.into()),
        };
        // Each batch has a number of messages, whether the filter accepts one, and the names that they lack.
        for (batches, expected) in [
            (&[(600, false, "a payload.b"), (400, false, "a payload.b")][..], "a payload.b"),
            (&[(999, false, "a payload.b")], ""),
            (&[(1, false, ""), (2000, false, "a payload.b")], ""),
            (&[(600, false, "a b"), (400, true, "b")], "b"),
            (&[(2000, true, "a"), (1, true, "")], ""),
            (&[(1, true, "payload.b"), (2000, false, "payload.b")], ""),
            (&[(2000, false, "payload.b"), (1, false, "payload.b")], "payload.b"),
            (&[(2000, false, "payload.b"), (1, true, "")], ""),
            (&[(2000, true, "RECONSUMETIMES")], ""),
        ] {
            let mut search = NameSearch::default();
            for (messages, accepts, lacked) in batches {
                let wanted = search.next("1", *accepts);
                let lacked = lacked.split_whitespace().map(name);
                let seen = lacked.filter(|it| wanted == Wanted::Everything || !is_in_payload(it));
                search.record(wanted, *messages, seen.collect());
            }
            assert_eq!(search.absent(), Vec::from_iter(expected.split_whitespace().map(name)), "{batches:?}");
            assert_eq!((search.next("2", false), search.absent()), (Wanted::Everything, &[][..]));
        }
    }
}
