//! The cluster's list of the topics of one namespace and mode.

use std::cmp::Ordering;
use std::sync::LazyLock;

/// A list as the cluster sent it. It names each partition that exists.
pub(crate) struct Answer {
    /// Brokers before Pulsar 2.11 send none.
    pub(crate) hash: Option<String>,
    /// Sorted at their first use, which is on a blocking thread.
    names: LazyLock<Sorted, Box<dyn FnOnce() -> Sorted + Send>>,
}

/// Distinct names in one allocation.
#[derive(Default)]
struct Sorted {
    joined: String,
    ends: Vec<usize>,
}

impl Answer {
    pub(crate) fn new(mut names: Vec<String>, hash: Option<String>) -> Self {
        let sort = move || {
            names.sort_unstable();
            names.dedup();
            let mut joined = String::with_capacity(names.iter().map(String::len).sum());
            let append = |name: &String| {
                joined.push_str(name);
                joined.len()
            };
            let ends = names.iter().map(append).collect();
            Sorted { joined, ends }
        };
        Self { hash, names: LazyLock::new(Box::new(sort)) }
    }

    fn names(&self) -> impl Iterator<Item = &str> {
        let Sorted { joined, ends } = &*self.names;
        std::iter::once(&0).chain(ends).zip(ends).map(|(start, end)| &joined[*start..*end])
    }

    /// Returns the names that this list adds to an earlier one, and those that it removes.
    pub(crate) fn changes<'a>(&'a self, earlier: Option<&'a Self>) -> (Vec<&'a str>, Vec<&'a str>) {
        let (mut added, mut removed) = (Vec::new(), Vec::new());
        let (mut new, mut old) =
            (self.names().peekable(), earlier.into_iter().flat_map(Self::names).peekable());
        while let (Some(one), Some(other)) = (new.peek(), old.peek()) {
            match one.cmp(other) {
                Ordering::Less => added.extend(new.next()),
                Ordering::Greater => removed.extend(old.next()),
                Ordering::Equal => _ = (new.next(), old.next()),
            }
        }
        added.extend(new);
        removed.extend(old);
        (added, removed)
    }
}
