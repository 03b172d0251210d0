//! The stops of bound filters in a form that outlives the process, and how they return into the trends. No I/O.

use std::sync::Arc;
use std::time::SystemTime;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::json;
use weir_registry::digest_of;

use super::{Directory, IDLE_LIFETIME, SharedTrend, Streak, Trend, Trends};
use crate::binding::{BindingId, FilterRef};
use crate::chain::live::Subscriber;

/// A filter of a binding that rejects all messages of a subscriber. The serde names are the stored format.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct SavedStop {
    subscriber: Subscriber,
    /// The digest of the binding's id and the filter, whose configuration may be secret.
    step: String,
    verdicts: Streak,
}

fn step_digest(binding: &BindingId, filter: &FilterRef) -> String {
    let step = match binding {
        BindingId::Ordinary(target, subscription) => json!([target, subscription, filter]),
        BindingId::Required(name) => json!([name.to_string(), filter]),
    };
    digest_of(step.to_string().as_bytes())
}

impl SavedStop {
    /// Returns what identifies it, however long its run is.
    pub fn key(&self) -> String {
        json!([self.subscriber, self.step]).to_string()
    }

    /// Returns whether a stop that was last saved at this time is too old to count.
    pub fn has_expired(saved: SystemTime) -> bool {
        saved.elapsed().is_ok_and(|age| age >= IDLE_LIFETIME)
    }

    fn is_of(&self, binding: &BindingId, filter: &FilterRef) -> bool {
        step_digest(binding, filter) == self.step
    }
}

impl Directory {
    fn find(&self, stop: &SavedStop) -> Option<&SharedTrend> {
        self.trends.get(&stop.subscriber)?.iter().find(|trend| {
            let trend = trend.lock();
            trend.is_current && trend.binding.as_ref().is_some_and(|id| stop.is_of(id, &trend.filter))
        })
    }
}

/// Returns whether a chain has this trend.
fn is_used(trend: &SharedTrend) -> bool {
    Arc::strong_count(trend) > 1
}

impl Trends {
    /// Returns the stops of the filters for which `is_bound` holds.
    pub(crate) fn stops(&self, is_bound: impl Fn(&BindingId, &FilterRef) -> bool) -> Vec<SavedStop> {
        let (directory, mut stops) = (self.0.lock(), Vec::new());
        for (subscriber, trends) in &directory.trends {
            for trend in trends.iter().map(|trend| trend.lock()) {
                if trend.is_current
                    && trend.verdicts.stop().is_some()
                    && let Some(binding) = trend.binding.as_ref().filter(|id| is_bound(id, &trend.filter))
                {
                    let step = step_digest(binding, &trend.filter);
                    stops.push(SavedStop { subscriber: subscriber.clone(), step, verdicts: trend.verdicts });
                }
            }
        }
        stops
    }

    /// Continues a stop in the chain that has its step. Returns false if that has accepted a message since `saved`.
    pub(crate) fn continue_stop(&self, stop: &SavedStop, saved: SystemTime) -> bool {
        let directory = self.0.lock();
        let Some(shared) = directory.find(stop) else { return true };
        let mut trend = shared.lock();
        if trend.has_accepted_since(saved) {
            return false;
        }
        if is_used(shared) && trend.verdicts.stop().is_none() {
            trend.verdicts = Streak { run: stop.verdicts.run + trend.verdicts.run, ..stop.verdicts };
        }
        true
    }

    /// Restores a stop of one of these steps, unless its subscriber has had a chain in this process.
    pub(crate) fn restore_stop<'a>(
        &self,
        stop: &SavedStop,
        mut steps: impl Iterator<Item = (&'a BindingId, &'a FilterRef)>,
    ) {
        let Some((binding, filter)) = steps.find(|(binding, filter)| stop.is_of(binding, filter)) else {
            return;
        };
        let trend = || Trend::new(Some(binding.clone()), filter.clone(), stop.verdicts);
        let mut directory = self.0.lock();
        directory
            .trends
            .entry(stop.subscriber.clone())
            .or_insert_with(|| vec![Arc::new(Mutex::new(trend()))]);
    }

    /// Ends a stop unless a chain has its step, and returns whether it has ended.
    pub(crate) fn end_idle_stop(&self, stop: &SavedStop) -> bool {
        let directory = self.0.lock();
        let Some(trend) = directory.find(stop) else { return true };
        if !is_used(trend) {
            trend.lock().verdicts = stop.verdicts.passed_on();
        }
        !is_used(trend)
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use weir_model::VerdictCounts;
    use weir_types::{ClassName, TopicName};

    use super::super::Sample;
    use super::*;
    use crate::binding::Target;

    fn record(trend: &SharedTrend, accepted: u64, rejected: u64) {
        let mut verdicts = VerdictCounts::default();
        (verdicts.accepted, verdicts.rejected) = (accepted, rejected);
        trend.lock().record(Sample {
            verdicts,
            matches: None,
            lookups: None,
            published: Some(7),
            at: Instant::now(),
        });
    }

    #[test]
    fn saved_stop_holds_in_another_process_until_its_filter_accepts() {
        let subscriber = (Target::Topic(TopicName::new("t").unwrap()), "s".to_owned());
        let binding = BindingId::Ordinary(subscriber.0.clone(), None);
        let [filter, corrected] = ["demo.A", "demo.B"]
            .map(|class| FilterRef { class: ClassName::new(class).unwrap(), config: None });
        let serve = |trends: &Trends| {
            trends.adopt(&subscriber, [(Some(binding.clone()), &filter)].into_iter()).remove(0)
        };
        let runs = |trends: &Trends| {
            Vec::from_iter(trends.reports(|_, _| true).iter().filter_map(|it| Some(it.stop?.messages)))
        };
        let [first, restarted, serving] = <[Trends; 3]>::default();
        let trend = serve(&first);
        record(&trend, 50, 50);
        record(&trend, 0, 200);
        let stop: SavedStop = serde_json::from_value(json!(first.stops(|_, _| true)[0])).unwrap();
        let saved = SystemTime::now() - Duration::from_secs(1);

        restarted.restore_stop(&stop, [(&binding, &corrected)].into_iter());
        assert_eq!(runs(&restarted), [0; 0]);
        restarted.restore_stop(&stop, [(&binding, &filter)].into_iter());
        assert_eq!(runs(&restarted), [200]);

        let trend = serve(&serving);
        record(&trend, 0, 5);
        assert!(serving.continue_stop(&stop, saved) && !serving.end_idle_stop(&stop));
        assert_eq!(runs(&serving), [205]);
        record(&trend, 1, 0);
        assert!(!serving.continue_stop(&stop, saved) && restarted.end_idle_stop(&stop));
        assert_eq!([runs(&serving), runs(&restarted)], [[0; 0]; 2]);
    }
}
