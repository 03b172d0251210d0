//! Requests that consumers and watches share, so that the load on the cluster does not grow with their number.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Time for which a caller waits for another's request before it makes its own.
const PATIENCE: Duration = Duration::from_secs(3);

/// Values that exist for as long as they are in use, by key.
pub(crate) struct InUse<K, V>(Mutex<(HashMap<K, Weak<V>>, usize)>);

impl<K, V> Default for InUse<K, V> {
    fn default() -> Self {
        Self(Mutex::new((HashMap::new(), 0)))
    }
}

impl<K: Eq + Hash, V> InUse<K, V> {
    pub(crate) fn get_or(&self, key: K, create: impl FnOnce() -> V) -> Arc<V> {
        self.get_or_cyclic(key, |_| create())
    }

    /// Like [`get_or`](Self::get_or), for a value that needs a reference to itself.
    pub(crate) fn get_or_cyclic(&self, key: K, create: impl FnOnce(&Weak<V>) -> V) -> Arc<V> {
        let (values, limit) = &mut *self.0.lock();
        if let Some(value) = values.get(&key).and_then(Weak::upgrade) {
            return value;
        }
        if values.len() >= *limit {
            values.retain(|_, value| value.strong_count() > 0);
            *limit = 2 * values.len() + 16;
        }
        let value = Arc::new_cyclic(create);
        values.insert(key, Arc::downgrade(&value));
        value
    }

    pub(crate) fn all(&self) -> Vec<Weak<V>> {
        self.0.lock().0.values().cloned().collect()
    }

    pub(crate) fn has(&self, key: &K) -> bool {
        self.0.lock().0.get(key).is_some_and(|value| value.strong_count() > 0)
    }
}

/// The latest answer to a request, with the time at which that began. Failures are not shared.
pub(crate) struct Latest<V> {
    answer: Mutex<Option<(Instant, V)>>,
    turn: tokio::sync::Mutex<()>,
}

impl<V> Default for Latest<V> {
    fn default() -> Self {
        Self { answer: Mutex::new(None), turn: tokio::sync::Mutex::new(()) }
    }
}

impl<V: Clone> Latest<V> {
    pub(crate) fn get(&self, since: Instant) -> Option<(Instant, V)> {
        self.last().filter(|(began, _)| *began >= since)
    }

    pub(crate) fn last(&self) -> Option<(Instant, V)> {
        self.answer.lock().clone()
    }

    pub(crate) fn set(&self, began: Instant, value: V) {
        let mut answer = self.answer.lock();
        if answer.as_ref().is_none_or(|(known, _)| *known <= began) {
            *answer = Some((began, value));
        }
    }

    /// Returns an answer to a request that began at `since` or later, and makes `request` only if there is none.
    pub(crate) async fn since<E>(
        &self,
        since: Instant,
        request: impl Future<Output = Result<V, E>>,
    ) -> Result<(Instant, V), E> {
        if let Some(answer) = self.get(since) {
            return Ok(answer);
        }
        let _turn = tokio::time::timeout(PATIENCE, self.turn.lock()).await;
        if let Some(answer) = self.get(since) {
            return Ok(answer);
        }
        let (began, value) = (Instant::now(), request.await?);
        self.set(began, value.clone());
        Ok((began, value))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    #[tokio::test]
    async fn callers_share_only_a_request_that_began_after_they_arrived() {
        let (latest, requests) = (Latest::default(), AtomicUsize::new(0));
        let ask = async || {
            let request = async {
                let number = requests.fetch_add(1, Ordering::Relaxed);
                tokio::task::yield_now().await;
                Ok::<_, ()>(number)
            };
            latest.since(Instant::now(), request).await.unwrap().1
        };
        assert_eq!(tokio::join!(ask(), ask(), ask()), (0, 1, 1));
    }
}
