//! Cache of a version's results for each configuration. Only one caller at a time tests a given
//! configuration.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};
use serde_json::Value;

use super::schema::Refusal;
use super::version::Configured;

/// Number of cached configurations at which unused ones are evicted.
///
/// Configurations in use are never evicted. Their number is bounded by the bindings that have their own
/// configuration.
const SPARE: usize = 64;

/// A failure that took at least this long is cached for a backoff period.
const LONG: Duration = Duration::from_secs(1);
/// The backoff as a multiple of the failure's duration. Subscriptions retry every second and would otherwise
/// keep a CPU busy.
const REST: u32 = 4;

type Answer = Result<Arc<Configured>, Refusal>;

#[derive(Default)]
pub(super) struct Configurations {
    /// Never locked across a call into the extension.
    all: Mutex<HashMap<Value, Known>>,
    /// Signalled when an entry leaves [`CacheEntry::Pending`].
    answered: Condvar,
}

enum Known {
    /// A caller is testing the configuration.
    Asked,
    Answered(Answer),
    /// The call failed and is not retried before this time.
    Rests(Refusal, Instant),
}

impl Known {
    /// Returns the cached result, if there is a valid one.
    fn answer(&self) -> Option<Answer> {
        match self {
            Self::Answered(answer) => Some(answer.clone()),
            Self::Rests(refusal, until) if Instant::now() < *until => Some(Err(refusal.clone())),
            Self::Asked | Self::Rests(..) => None,
        }
    }

    fn is_in_use(&self) -> bool {
        matches!(self, Self::Answered(Ok(configured)) if Arc::strong_count(configured) > 1)
    }

    /// Returns the entry to cache for a result. A quick failure is not cached, because it may be transient.
    fn of(answer: &Answer, took: Duration) -> Option<Self> {
        match answer {
            Err(refusal) if refusal.broke => {
                let until = Instant::now().checked_add(took.saturating_mul(REST))?;
                (took >= LONG).then(|| Self::Rests(refusal.clone(), until))
            }
            answer => Some(Self::Answered(answer.clone())),
        }
    }
}

impl Configurations {
    /// Returns the cached result for `config`, or runs `configure` on this thread. Concurrent callers with
    /// the same configuration wait for it.
    pub(super) fn get(&self, config: &Value, ask: impl FnOnce() -> Answer) -> Answer {
        let mut all = self.all.lock();
        while let Some(known) = all.get(config) {
            match known {
                Known::Asked => self.answered.wait(&mut all),
                known => match known.answer() {
                    Some(answer) => return answer,
                    None => break,
                },
            }
        }
        if all.len() >= SPARE {
            all.retain(|_, known| known.is_in_use() || !matches!(known, Known::Answered(_)));
        }
        all.insert(config.clone(), Known::Asked);
        drop(all);
        let mut asking = Asking { of: self, config, learned: None };
        let began = Instant::now();
        let answer = ask();
        asking.learned = Known::of(&answer, began.elapsed());
        answer
    }

    /// Returns the cached result without calling the extension.
    pub(super) fn known(&self, config: &Value) -> Option<Answer> {
        self.all.lock().get(config)?.answer()
    }
}

/// Guard for a pending entry. On drop, even during a panic, it wakes the waiting callers.
struct Asking<'a> {
    of: &'a Configurations,
    config: &'a Value,
    learned: Option<Known>,
}

impl Drop for Asking<'_> {
    fn drop(&mut self) {
        let mut all = self.of.all.lock();
        match self.learned.take() {
            Some(known) => all.insert(self.config.clone(), known),
            None => all.remove(self.config),
        };
        self.of.answered.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};
    use std::sync::mpsc;

    use serde_json::json;

    use super::*;

    fn refusal(broke: bool) -> Answer {
        Err(Refusal { broke, ..Refusal::whole("no".to_owned()) })
    }

    /// Returns whether a result that took this long is computed again on the next lookup.
    fn is_asked_again(answer: &Answer, took: Duration) -> bool {
        let (configurations, config) = (Configurations::default(), json!({}));
        drop(Asking { of: &configurations, config: &config, learned: Known::of(answer, took) });
        let mut asked = false;
        let again = configurations.get(&config, || {
            asked = true;
            refusal(false)
        });
        assert!(again.is_err());
        asked
    }

    #[test]
    fn slow_failures_back_off() {
        let (short, long) = (Duration::from_millis(1), Duration::from_secs(3600));
        assert!(is_asked_again(&refusal(true), short), "a quick failure may be transient");
        assert!(!is_asked_again(&refusal(true), long));
        assert!(!is_asked_again(&refusal(false), short), "a rejection is cached");
    }

    #[test]
    fn concurrent_callers_share_one_call() {
        let (configurations, config, asked) = (Configurations::default(), json!({}), AtomicU32::new(0));
        let (tell, go_on) = mpsc::channel();
        std::thread::scope(|scope| {
            let (began, begun) = mpsc::channel();
            let ask = |wait: Option<mpsc::Receiver<()>>| {
                asked.fetch_add(1, Ordering::Relaxed);
                wait.map_or(Ok(()), |wait| wait.recv()).unwrap();
                refusal(false)
            };
            let (configurations, config) = (&configurations, &config);
            scope.spawn(move || {
                configurations.get(config, || {
                    began.send(()).unwrap();
                    ask(Some(go_on))
                })
            });
            begun.recv().unwrap();
            let others: Vec<_> =
                (0..3).map(|_| scope.spawn(move || configurations.get(config, || ask(None)))).collect();
            tell.send(()).unwrap();
            assert!(others.into_iter().all(|other| other.join().unwrap().is_err()));
        });
        assert_eq!(asked.into_inner(), 1);
    }
}
