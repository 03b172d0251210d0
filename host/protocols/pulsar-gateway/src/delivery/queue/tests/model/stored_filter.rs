//! A filter that the subscription stores. A disputed message is lost if it is acknowledged unseen, although the cluster's
//! filter has accepted it ever since its publication.

use super::*;
use crate::delivery::confirmation::Confirmation;

#[derive(Clone, Copy, Debug)]
pub(super) enum StoredStep {
    /// An operator stores a filter that rejects the disputed messages, or one that does not.
    Store(bool),
    /// The gateway takes this filter for the stored one, as after an old answer that has overtaken a newer one.
    Learn(bool),
    /// The cluster serves the confirming read. Its answer arrives later, if at all.
    Serve,
    Answer {
        succeeds: bool,
    },
}

#[derive(Default)]
pub(super) struct StoredFilter {
    pub(super) confirmation: Confirmation,
    /// The filter that the running read is to confirm, and the one that the cluster has answered with.
    read: Option<(bool, Option<bool>)>,
}

impl StoredFilter {
    pub(super) fn start_read(&mut self, filter: bool, now: Instant) {
        if self.confirmation.start_read(now).is_some() {
            assert!(self.read.replace((filter, None)).is_none());
        }
    }
}

impl World {
    pub(super) fn stored_step(&mut self, step: StoredStep) {
        let stored = self.connection.stored.as_mut().unwrap();
        match step {
            StoredStep::Store(rejects) => {
                self.stored_rejects = rejects;
                let is_rejected = |(entry, index): &Id| {
                    rejects
                        && Some(*entry) <= self.last_entry
                        && self.case.fates[*entry][*index as usize] == Fate::Disputed
                };
                self.withheld.extend(all_ids(&self.case.fates).filter(is_rejected));
            }
            StoredStep::Learn(rejects) => self.learn(rejects),
            StoredStep::Serve => {
                if let Some((_, answer)) = &mut stored.read {
                    answer.get_or_insert(self.stored_rejects);
                }
            }
            StoredStep::Answer { succeeds } => {
                let Some((expected, answer)) = stored.read.take() else { return };
                let answer = answer.filter(|_| succeeds);
                answer.into_iter().for_each(|rejects| self.learn(rejects));
                let status = PauseStatus::unavailable(String::new());
                let pause = Pause { status, delay: Duration::from_secs(1), is_failing: false };
                let confirmation = &mut self.connection.stored.as_mut().unwrap().confirmation;
                confirmation.end_read((answer == Some(expected)).ok_or(pause), self.now);
            }
        }
    }

    /// The model's entries contain their verdicts, so the broker sends them all again.
    fn learn(&mut self, rejects: bool) {
        if std::mem::replace(&mut self.setting.rejects_disputed, rejects) == rejects {
            return;
        }
        let Connection { stored: Some(stored), queue: Some(queue), is_outdated, .. } = &mut self.connection
        else {
            unreachable!("a consumer with a stored filter is filtered from the start")
        };
        stored.confirmation.withdraw(queue.rejections());
        *is_outdated = true;
        self.request_redelivery(&[]);
    }
}
