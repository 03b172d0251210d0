//! Required bindings on a subscription: the role that it serves, and the policy of its consumers.
//!
//! All connected consumers have one [`Policy`]. If that changes, they are closed, and are admitted again when they
//! reconnect.

use std::sync::Arc;

use parking_lot::Mutex;
use serde::de::IgnoredAny;
use tokio::time::Instant;
use weir_filter::{Applicant, Policy, RoleRecord};
use weir_inspect::SubscriptionRoles;
use weir_store::Records;
use weir_types::TopicName;

use super::Subscription;
use super::dispatch_state::DispatchState;
use crate::error::BrokerError;

/// The role of each durable subscription that a required binding with exemptions has covered.
const TABLE: &str = "subscription-roles";

/// The [successors](weir_filter::Successor) of those roles.
const SUCCESSORS: &str = "subscription-successors";

/// Serializes the writes of roles, because each partition has its own change lock. Held across disk I/O.
static CLAIMS: Mutex<()> = Mutex::new(());

/// The role of a subscription's consumers, and its policy at their admission.
#[derive(Clone, Default)]
pub(crate) struct Audience {
    pub role: Option<Arc<str>>,
    pub policy: Policy,
}

/// Returns the key of a subscription, which all partitions share. Topic names cannot contain a newline.
fn key(topic: &TopicName, subscription: &str) -> String {
    format!("{}\n{subscription}", topic.base())
}

/// Replaces the recorded role. Like the other functions on records, this blocks on disk I/O.
pub(crate) fn set_role(
    records: &Records,
    topic: &TopicName,
    subscription: &str,
    role: &str,
) -> Result<(), BrokerError> {
    let (_guard, key) = (CLAIMS.lock(), key(topic, subscription));
    delete(records, SUCCESSORS, &key)?;
    Ok(records.put(TABLE, &key, &role)?)
}

pub(crate) fn delete_role(
    records: &Records,
    topic: &TopicName,
    subscription: &str,
) -> Result<(), BrokerError> {
    [SUCCESSORS, TABLE].into_iter().try_for_each(|table| delete(records, table, &key(topic, subscription)))
}

pub(crate) fn delete_roles(records: &Records, topic: &TopicName) -> Result<(), BrokerError> {
    Ok([SUCCESSORS, TABLE].into_iter().try_for_each(|table| records.delete_all(table, &key(topic, "")))?)
}

/// Writes only if there is a record, which most subscriptions lack.
fn delete(records: &Records, table: &'static str, key: &str) -> Result<(), BrokerError> {
    if records.get::<IgnoredAny>(table, key)?.is_some() {
        records.delete(table, key)?;
    }
    Ok(())
}

fn read(records: &Records, key: &str) -> Result<Option<RoleRecord>, BrokerError> {
    let Some(first) = records.get(TABLE, key)? else { return Ok(None) };
    Ok(Some(RoleRecord { first, successors: records.get(SUCCESSORS, key)?.unwrap_or_default() }))
}

impl Subscription {
    pub(crate) fn roles(&self) -> Result<SubscriptionRoles, BrokerError> {
        let recorded = read(&self.topic.context.records, &key(&self.topic.name, &self.name))?;
        let state = self.state.lock();
        let identities = state.consumers.values().map(|consumer| &consumer.identity);
        let connected =
            identities.map(|it| (it.name.clone(), it.role.as_deref().map(str::to_owned))).collect();
        Ok(SubscriptionRoles { recorded, connected })
    }

    /// Records the role of the first consumer, and checks later ones against it. The caller must hold the topic's change
    /// lock.
    pub(crate) fn claim(&self, Audience { role, policy }: &Audience) -> Result<(), BrokerError> {
        let (_guard, records, key) =
            (CLAIMS.lock(), &self.topic.context.records, key(&self.topic.name, &self.name));
        let Some(record) = read(records, &key)? else {
            return Ok(records.put(TABLE, &key, &role.as_deref())?);
        };
        self.check_shares((role.as_deref(), policy), policy.owner(&record))?;
        if let Some(successors) = policy.successors_with(role.as_deref(), &record) {
            records.put(SUCCESSORS, &key, &successors)?;
        }
        Ok(())
    }

    fn check_shares(
        &self,
        (role, policy): (Option<&str>, &Policy),
        owner: Option<&str>,
    ) -> Result<(), BrokerError> {
        let shares = policy.check_shares_with(owner, &self.topic.name, &self.name);
        let refusals = self.topic.context.bindings.refusals();
        refusals
            .record_role_check(Applicant::new(&self.topic.name, &self.name, role), shares)
            .map_err(BrokerError::NotAllowed)
    }

    /// Checks a new consumer against the connected ones. Without any, the subscription takes its policy.
    pub(super) fn join_audience(&self, state: &mut DispatchState, new: Audience) -> Result<(), BrokerError> {
        let old = self.chain_cache.lock().audience.clone();
        if state.consumers.is_empty() {
            self.set_audience(state, new);
        } else if let Some(policy) = new.policy.shared_with(&old.policy) {
            // What has been prepared for the others may be an original that the new consumer must not get.
            if policy != old.policy {
                state.remove_all_consumers();
                self.set_audience(state, Audience { policy, ..new });
            }
        } else {
            self.check_shares((new.role.as_deref(), &new.policy), old.role.as_deref())?;
            return Err(BrokerError::Closing("the required bindings of the topic are changing".to_owned()));
        }
        Ok(())
    }

    /// Closes the consumers if their policy has changed, and discards what has been prepared for them. Costs an atomic
    /// load unless the bindings have changed.
    pub(super) fn close_outdated(&self, state: &mut DispatchState) {
        let bindings = &self.topic.context.bindings;
        let generation = Some(bindings.generation());
        if std::mem::replace(&mut state.checked_bindings, generation) == generation {
            return;
        }
        self.update_remembering(state);
        if self.chain().is_some_and(|chain| chain.is_held()) {
            state.drop_prepared();
        }
        let Audience { role, policy: old } = self.chain_cache.lock().audience.clone();
        let policy = bindings.policy(&self.topic.name, role.as_deref());
        // Consumers that share the chain may have fewer exemptions for copies than this role.
        if policy.shared_with(&old).as_ref() != Some(&old) || (policy != old && state.consumers.len() < 2) {
            state.remove_all_consumers();
            self.set_audience(state, Audience { role, policy });
        }
    }

    fn set_audience(&self, state: &mut DispatchState, audience: Audience) {
        // The bindings may have changed since the policy was looked up.
        state.checked_bindings = None;
        if self.chain_cache.lock().set_audience(audience) {
            state.restart_evaluation(Instant::now());
            state.forget_chunk_verdicts();
            self.wake.notify_one();
        }
    }
}
