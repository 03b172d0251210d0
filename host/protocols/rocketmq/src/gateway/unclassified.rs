//! The warning about requests that are not in weir's [table](weir_wire::rocketmq::requests). They are forwarded, and
//! may deliver messages that no binding filters.

use std::collections::BTreeSet;

use parking_lot::Mutex;
use weir_tasks::Problem;

/// Maximum number of kinds that the warning names, because clients choose the codes.
const MAX_NAMED: usize = 10;

/// One warning for all such requests. It lasts until the gateway stops.
#[derive(Default)]
pub(super) struct Unclassified {
    /// Locked only briefly.
    seen: Mutex<BTreeSet<Option<i32>>>,
    problem: Problem,
}

impl Unclassified {
    /// Reports a forwarded request. It has no code if its header cannot be decoded.
    pub(super) fn report(&self, code: Option<i32>) {
        let mut seen = self.seen.lock();
        if seen.len() >= MAX_NAMED || !seen.insert(code) {
            return;
        }
        let name = |code: &Option<i32>| match code {
            Some(code) => format!("code {code}"),
            None => "an undecodable header".to_owned(),
        };
        self.problem.raise(format!(
            "the gateway has forwarded RocketMQ requests that it does not know, such as {}; if they deliver messages, no \
             binding filters those. Upgrade weir, or check which client sends them",
            Vec::from_iter(seen.iter().map(name)).join(", ")
        ));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_warning_names_the_first_kinds() {
        let unclassified = Unclassified::default();
        assert_eq!(unclassified.problem.reason(), None);
        unclassified.report(None);
        (1..1000).for_each(|code| unclassified.report(Some(code)));
        let reason = unclassified.problem.reason().unwrap();
        assert!(reason.contains("an undecodable header, code 1, ") && reason.contains("code 9;"), "{reason}");
    }
}
