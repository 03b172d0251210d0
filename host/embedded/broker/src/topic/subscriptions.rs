//! Subscription management: creating, joining and deleting a topic's subscriptions.

use std::collections::BTreeSet;
use std::sync::Arc;

use weir_filter::Spans;
use weir_filter::consumer_filter::{ConsumerFilter, check_new, stated, stored_for_consumer, text_in};
use weir_inspect::SubscriptionRoles;
use weir_store::CursorFilterState;
use weir_types::Position;
use weir_types::position::next;

use super::consumer::Consumer;
use super::{Topic, TopicState};
use crate::error::BrokerError;
use crate::limits::{check_client, check_properties_of, check_subscription_name};
use crate::non_persistent::Inbox;
use crate::position::SubscriptionStart;
use crate::subscription::Subscription;
use crate::subscription::by_name::BY_NAME;
use crate::subscription::deliveries::Deliveries;
use crate::subscription::properties::{PROPERTIES, Properties};
use crate::subscription::required::{Audience, set_role};
use crate::subscription::seeks::SEEKS;
use crate::subscription::types::{ConsumerOptions, SubscriptionType};
use crate::topic_core::{TopicCore, TopicLifecycle};

/// Guard for a newly created subscription. Dropping it removes a non-durable subscription that has no
/// consumer, because the client may have disconnected during the creation.
struct NewSubscriptionGuard {
    topic: Arc<Topic>,
    subscription: Arc<Subscription>,
}

impl Drop for NewSubscriptionGuard {
    fn drop(&mut self) {
        if !self.subscription.durable {
            self.topic.remove_if_unused(&self.subscription);
        }
    }
}

impl TopicState {
    /// Stops, removes and returns a subscription. Its dispatch counters are added to the topic's.
    fn remove_subscription(&mut self, name: &str) -> Option<Arc<Subscription>> {
        let subscription = self.subscriptions.remove(name)?;
        subscription.stop();
        let state = subscription.state.lock();
        self.messages_out_by_removed += state.consumers.outgoing.messages;
        self.bytes_out_by_removed += state.consumers.outgoing.bytes;
        drop(state);
        self.dropped_by_removed += subscription.inbox().map_or(0, Inbox::dropped);
        Some(subscription)
    }
}

impl Topic {
    /// Adds a consumer to a subscription, and creates the subscription if needed. A new cursor is durable
    /// when this returns. Nothing is delivered before [`Consumer::flow`].
    ///
    /// # Errors
    /// Returns [`BrokerError::ConsumerBusy`] if the subscription has an exclusive consumer or a different
    /// type, and [`BrokerError::SubscriptionNotFound`] if it does not exist and `create` is false.
    pub async fn subscribe(
        self: &Arc<Self>,
        options: ConsumerOptions,
    ) -> Result<(Consumer, Deliveries), BrokerError> {
        // A non-persistent topic stores no entries for a durable cursor to track.
        let wants_durable = options.durable;
        let options = ConsumerOptions { durable: wants_durable && self.is_persistent(), ..options };
        check_subscription_name(&options.subscription)?;
        check_client("consumer", &options.consumer_name, &options.metadata)?;
        check_properties_of("subscription", &options.subscription_properties)?;
        let filter = self.stated_filter(&options).await?;
        let role = options.origin.role.clone();
        let audience =
            Audience { policy: self.core.context.bindings.policy(self.name(), role.as_deref()), role };
        audience.policy.check_readable(self.name()).map_err(BrokerError::NotAllowed)?;
        let exists = self.state.lock().subscriptions.contains_key(&options.subscription);
        // Declared first, so that it is dropped after the topic's lock has been released.
        let _guard = match exists {
            true => None,
            false if !options.create => {
                return Err(BrokerError::SubscriptionNotFound(options.subscription));
            }
            false => {
                let (name, mut properties) = (&options.subscription, options.subscription_properties.clone());
                // Otherwise a consumer with another filter could get in while this one is away, and reject its backlog.
                let is_shared = options.durable && options.kind != SubscriptionType::Exclusive;
                if let Some(filter) = filter.as_ref().filter(|_| is_shared && text_in(&properties).is_none())
                {
                    properties.extend(stored_for_consumer(filter.text()));
                }
                match self.insert_subscription(name, wants_durable, options.start, properties).await {
                    Ok(guard) => Some(guard),
                    // A concurrent call has created the subscription, so use that one.
                    Err(BrokerError::AlreadyExists(_)) => None,
                    Err(other) => return Err(other),
                }
            }
        };
        if options.durable && audience.policy.depends_on_role() {
            let audience = audience.clone();
            let claim = move |it: &Subscription| if it.durable { it.claim(&audience) } else { Ok(()) };
            self.change_subscription("recording the role of a subscription", &options.subscription, claim)
                .await?;
        }
        // Hold the topic's lock, so that the subscription cannot be removed as unused in between.
        let state = self.state.lock();
        state.check_open(self.name())?;
        let Some(subscription) = state.subscriptions.get(&options.subscription) else {
            return Err(match options.create {
                true => BrokerError::Closing(format!("subscription {} has just ended", options.subscription)),
                false => BrokerError::SubscriptionNotFound(options.subscription),
            });
        };
        Consumer::attach(self, subscription, options, (filter, audience))
    }

    /// Checks the filter that a consumer states. To state the stored one is no mistake, so that pauses delivery instead while
    /// it cannot be used.
    async fn stated_filter(
        &self,
        options: &ConsumerOptions,
    ) -> Result<Option<Arc<ConsumerFilter>>, BrokerError> {
        let text = stated(&options.subscription_properties, &options.metadata)?;
        let existing = self.subscription_properties(&options.subscription).ok();
        let may_be_running = existing.is_some() || !options.durable;
        self.core.admit_filter(text, existing.clone(), may_be_running).await.or_else(|error| {
            let stored =
                self.core.context.consumer_filters.restore(self.name(), &existing.unwrap_or_default());
            stored.filter(|stored| Some(stored.text()) == text).map(Some).ok_or(error)
        })
    }

    /// Returns the connections of the consumers that hold what a new one asks for: an Exclusive subscription, or hash ranges.
    pub fn rival_connections(&self, options: &ConsumerOptions) -> BTreeSet<u64> {
        let subscription = self.subscription(&options.subscription).ok();
        let rivals =
            subscription.map(|it| it.state.lock().consumers.rival_connections(options.key_ranges.as_ref()));
        rivals.unwrap_or_default()
    }

    /// Creates a durable subscription without a consumer.
    ///
    /// # Errors
    /// Fails if the subscription exists or the topic is non-persistent.
    pub async fn create_subscription(
        self: &Arc<Self>,
        name: &str,
        start: SubscriptionStart,
    ) -> Result<(), BrokerError> {
        self.create_subscription_with(name, start, Properties::default()).await
    }

    /// Like [`create_subscription`](Self::create_subscription), with properties.
    ///
    /// # Errors
    /// Also fails if the properties exceed their limits.
    pub async fn create_subscription_with(
        self: &Arc<Self>,
        name: &str,
        start: SubscriptionStart,
        properties: Properties,
    ) -> Result<(), BrokerError> {
        check_subscription_name(name)?;
        check_properties_of("subscription", &properties)?;
        check_new(&properties)?;
        let _counted = self.core.admit_filter(text_in(&properties), None, false).await?;
        if !self.is_persistent() {
            let reason = format!(
                "cannot create a durable subscription on the non-persistent topic {}; its \
                     subscriptions last only as long as their consumers",
                self.name()
            );
            return Err(BrokerError::NotAllowed(reason));
        }
        self.insert_subscription(name, true, start, properties).await.map(drop)
    }

    async fn insert_subscription(
        self: &Arc<Self>,
        name: &str,
        durable: bool,
        start: SubscriptionStart,
        properties: Properties,
    ) -> Result<NewSubscriptionGuard, BrokerError> {
        let topic = Arc::clone(self);
        let name = name.to_owned();
        let create = move |core: &Arc<TopicCore>| {
            let _guard = topic.change_lock.lock();
            let mut cursor = core.initial_cursor(start)?;
            // Setting this now saves a cursor write before the first evaluation.
            cursor.filtered =
                core.context.bindings.chain(&core.name, &name).map(|_| CursorFilterState::default());
            topic.state.lock().check_new(&name, topic.name())?;
            if durable && topic.is_persistent() {
                let records = &core.context.records;
                // A failed deletion may have left quarantine rows and seeks behind.
                if !records.quarantined_positions(core.id, &name)?.is_empty() {
                    records.delete_cursor(core.id, &name)?;
                }
                SEEKS.write(records, core.id, &name, &Vec::new())?;
                BY_NAME.write(records, core.id, &name, &false)?;
                // Write the properties first, so that the cursor never exists without them.
                PROPERTIES.write(records, core.id, &name, &properties)?;
                records.put_cursor(core.id, &name, &cursor)?;
            }
            let mut state = topic.state.lock();
            state.check_new(&name, topic.name())?;
            let subscription = Subscription::start(core, &name, durable, cursor, properties, None);
            state.subscriptions.insert(name, Arc::clone(&subscription));
            drop(state);
            Ok(NewSubscriptionGuard { topic: Arc::clone(&topic), subscription })
        };
        self.core.blocking("creating a subscription", create).await
    }

    /// See [`Bindings::end_recovery`](weir_filter::Bindings::end_recovery).
    pub async fn end_recovery(&self, subscription: &str) -> Result<(), BrokerError> {
        self.core.context.bindings.end_recovery(self.name(), subscription).await.map_err(BrokerError::Closing)
    }

    /// Returns the messages that a subscription has acknowledged or quarantined.
    ///
    /// # Errors
    /// Fails if the subscription does not exist.
    pub fn acknowledged(&self, subscription: &str) -> Result<Spans, BrokerError> {
        let cursor = self.subscription(subscription)?.state.lock().cursor();
        let mut spans = Spans::of_entries(Position::MIN, cursor.mark_delete.map_or(Position::MIN, next));
        cursor.acked_ranges.iter().for_each(|(after, up_to)| spans.push_entries(next(*after), next(*up_to)));
        let partial = cursor.partly_acked.iter().map(|(position, unacked)| (*position, unacked));
        let partial = partial.chain(cursor.aliased.iter().map(|part| (part.position, &part.indexes)));
        let open =
            partial.clone().flat_map(|(position, all)| all.iter().map(move |index| (position, Some(*index))));
        let entries = Spans::of_messages(partial.map(|(position, _)| (position, None)));
        Ok(spans.union(&entries).without(&Spans::of_messages(open)))
    }

    /// Deletes a subscription and its cursor. With `force`, closes its consumers first.
    ///
    /// # Errors
    /// Fails if the subscription does not exist, or has consumers and `force` is false.
    pub async fn delete_subscription(self: &Arc<Self>, name: &str, force: bool) -> Result<(), BrokerError> {
        self.drop_subscription(name, None, force).await
    }

    /// Like [`delete_subscription`](Self::delete_subscription), but the consumer `requester` may be connected
    /// even without `force`.
    pub(crate) async fn drop_subscription(
        self: &Arc<Self>,
        name: &str,
        requester: Option<u64>,
        force: bool,
    ) -> Result<(), BrokerError> {
        self.end_recovery(name).await?;
        let topic = Arc::clone(self);
        let name = name.to_owned();
        let delete = move |_: &Arc<TopicCore>| {
            let _guard = topic.change_lock.lock();
            let subscription = {
                let mut state = topic.state.lock();
                let Some(subscription) = state.subscriptions.get(&name) else {
                    if *topic.core.lifecycle.borrow() == TopicLifecycle::Unloaded {
                        // The subscription may still exist once the topic is reloaded.
                        state.check_open(topic.name())?;
                    }
                    return Err(BrokerError::SubscriptionNotFound(name));
                };
                let others = subscription.consumer_count_except(requester);
                if others > 0 && !force {
                    let reason = format!(
                        "subscription {name} is in use by other consumers (connected consumers: \
                             {others})"
                    );
                    return Err(BrokerError::InUse(reason));
                }
                state.remove_subscription(&name).expect("the subscription was just found")
            };
            subscription.delete_cursor()
        };
        self.core.blocking("deleting a subscription", delete).await
    }

    /// Returns a subscription's properties.
    ///
    /// # Errors
    /// Fails if the subscription does not exist.
    pub fn subscription_properties(&self, subscription: &str) -> Result<Arc<Properties>, BrokerError> {
        Ok(self.subscription(subscription)?.properties())
    }

    /// Returns the durable subscriptions that have properties, by name.
    pub(crate) fn stored_subscription_properties(&self) -> Vec<(String, Properties)> {
        let durable = self.all_subscriptions().into_iter().filter(|subscription| subscription.durable);
        let all = durable.map(|it| (it.name.clone(), Properties::clone(&it.properties())));
        all.filter(|(_, properties)| !properties.is_empty()).collect()
    }

    /// Replaces a subscription's properties. Filters see them from the next batch on. For a durable
    /// subscription, the change is durable when this returns.
    ///
    /// # Errors
    /// Fails if the subscription does not exist, the properties exceed their limits, or the store cannot be
    /// written.
    pub async fn set_subscription_properties(
        self: &Arc<Self>,
        subscription: &str,
        properties: Properties,
    ) -> Result<(), BrokerError> {
        check_properties_of("subscription", &properties)?;
        check_new(&properties)?;
        // A missing class is a mistake here, whatever the subscription has had.
        let stored = self.subscription_properties(subscription).ok().filter(|it| text_in(it).is_some());
        let _counted = self.core.admit_filter(text_in(&properties), stored, false).await?;
        let set = move |it: &Subscription| it.set_properties(properties);
        self.change_subscription("writing the properties of a subscription", subscription, set).await
    }

    /// Returns whether the topic has been hidden from each consumer of a durable subscription, and records that. `is_new` if
    /// the latest one has created it. `is_hidden` concerns that consumer, and is awaited only if it matters.
    ///
    /// # Errors
    /// Fails if the subscription does not exist, or the store cannot be used.
    pub async fn check_by_name(
        self: &Arc<Self>,
        subscription: &str,
        is_new: bool,
        is_hidden: impl Future<Output = bool>,
    ) -> Result<bool, BrokerError> {
        let existing = self.subscription(subscription)?;
        let read = move |_: &Arc<TopicCore>| existing.is_by_name();
        let was_by_name = !is_new && self.core.blocking("reading a subscription's record", read).await?;
        let is_by_name = (is_new || was_by_name) && is_hidden.await;
        if is_by_name != was_by_name {
            let set = move |it: &Subscription| it.set_by_name(is_by_name);
            self.change_subscription("writing a subscription's record", subscription, set).await?;
        }
        Ok(is_by_name)
    }

    /// Makes a durable subscription serve a role. Consumers that a required binding treats differently are refused.
    ///
    /// # Errors
    /// Fails if the subscription does not exist or is not durable, or the store cannot be written.
    pub async fn assign_role(self: &Arc<Self>, subscription: &str, role: &str) -> Result<(), BrokerError> {
        let role = role.to_owned();
        let assign = move |it: &Subscription| match it.durable {
            true => set_role(&it.topic.context.records, &it.topic.name, &it.name, &role),
            false => Err(BrokerError::NotAllowed(format!("subscription {} is not durable", it.name))),
        };
        self.change_subscription("recording the role of a subscription", subscription, assign).await
    }

    /// Returns the roles that use a subscription, or none if it has ended.
    ///
    /// # Errors
    /// Fails if the store cannot be read.
    pub async fn roles(&self, subscription: &str) -> Result<SubscriptionRoles, BrokerError> {
        let Ok(subscription) = self.subscription(subscription) else {
            return Ok(SubscriptionRoles::default());
        };
        self.core
            .blocking("reading the roles of a subscription", move |_: &Arc<TopicCore>| subscription.roles())
            .await
    }

    /// Runs `change` on a blocking thread, under the topic's change lock.
    async fn change_subscription(
        self: &Arc<Self>,
        action: &'static str,
        name: &str,
        change: impl FnOnce(&Subscription) -> Result<(), BrokerError> + Send + 'static,
    ) -> Result<(), BrokerError> {
        let (topic, name) = (Arc::clone(self), name.to_owned());
        let locked = move |_: &Arc<TopicCore>| {
            let _guard = topic.change_lock.lock();
            topic.state.lock().check_open(topic.name())?;
            change(&*topic.subscription(&name)?)
        };
        self.core.blocking(action, locked).await
    }

    /// Removes a non-durable subscription if its last [`Consumer`] handle has been dropped.
    pub(crate) fn remove_if_unused(&self, subscription: &Arc<Subscription>) {
        let mut state = self.state.lock();
        let existing = state.subscriptions.get(&subscription.name);
        let same = existing.is_some_and(|existing| Arc::ptr_eq(existing, subscription));
        if same && !subscription.has_handles() {
            let _removed = state.remove_subscription(&subscription.name);
        }
    }
}
