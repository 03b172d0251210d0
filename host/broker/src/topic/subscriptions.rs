//! A topic's subscriptions: making, joining and ending them.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use weir_store::Filtered;

use super::{Core, End, State, Topic, check_client};
use crate::catalogue::check_properties_of;
use crate::error::BrokerError;
use crate::subscription::{
    Consumer, ConsumerOptions, Deliveries, MAX_SUBSCRIPTION_NAME_BYTES, Properties, Start, Subscription,
    write_properties,
};

/// A subscription that has just been made. One that lives as long as its consumers ends with this if none
/// came: whoever asked for it may have gone while it was made.
struct Made {
    topic: Arc<Topic>,
    subscription: Arc<Subscription>,
}

impl Drop for Made {
    fn drop(&mut self) {
        if !self.subscription.durable {
            self.topic.forget_if_unused(&self.subscription);
        }
    }
}

impl Core {
    /// Ends a subscription; what was sent to it stays counted. Gives it back, if it was there.
    fn take_out(&self, state: &mut State, name: &str) -> Option<Arc<Subscription>> {
        let subscription = state.subscriptions.remove(name)?;
        subscription.stop();
        let (messages, bytes) = subscription.sent();
        self.messages_out_before.fetch_add(messages, Ordering::Relaxed);
        self.bytes_out_before.fetch_add(bytes, Ordering::Relaxed);
        if let (Some(passing), Some(inbox)) = (&self.passing, subscription.inbox()) {
            passing.remember(inbox);
        }
        Some(subscription)
    }
}

impl Topic {
    /// Adds a consumer to a subscription, making the subscription if it is not there. The cursor of a new
    /// one is durable when this returns. Nothing is delivered before [`Consumer::flow`].
    ///
    /// # Errors
    /// [`BrokerError::ConsumerBusy`] when it is taken or of another type;
    /// [`BrokerError::SubscriptionNotFound`] when it is not there and `create` is false.
    pub async fn subscribe(
        self: &Arc<Self>,
        options: ConsumerOptions,
    ) -> Result<(Consumer, Deliveries), BrokerError> {
        // Nothing is kept of which a cursor could say how far it was read.
        let options = ConsumerOptions { durable: options.durable && self.is_persistent(), ..options };
        check_subscription_name(&options.subscription)?;
        check_client("consumer", &options.consumer_name, &options.metadata)?;
        check_properties_of("subscription", &options.subscription_properties)?;
        let known = self.state.lock().subscriptions.contains_key(&options.subscription);
        // Let go of at the end, below the topic's lock.
        let _made = match known {
            true => None,
            false if !options.create => {
                return Err(BrokerError::SubscriptionNotFound(options.subscription));
            }
            false => {
                let (name, said) = (&options.subscription, options.subscription_properties.clone());
                match self.make_subscription(name, options.durable, options.start, said).await {
                    Ok(made) => Some(made),
                    // Somebody else was quicker: theirs will do.
                    Err(BrokerError::AlreadyExists(_)) => None,
                    Err(other) => return Err(other),
                }
            }
        };
        // Under the topic's lock, so that it cannot be dropped as unused in between.
        let state = self.state.lock();
        state.check_open(self.name())?;
        let Some(subscription) = state.subscriptions.get(&options.subscription) else {
            return Err(BrokerError::SubscriptionNotFound(options.subscription));
        };
        subscription.add_consumer(self, options)
    }

    /// Makes a durable subscription without a consumer.
    ///
    /// # Errors
    /// When it exists, or the topic is not persistent.
    pub async fn create_subscription(self: &Arc<Self>, name: &str, start: Start) -> Result<(), BrokerError> {
        self.create_subscription_with(name, start, Properties::default()).await
    }

    /// The same of one of which something is said.
    ///
    /// # Errors
    /// Also when these are too many.
    pub async fn create_subscription_with(
        self: &Arc<Self>,
        name: &str,
        start: Start,
        properties: Properties,
    ) -> Result<(), BrokerError> {
        check_subscription_name(name)?;
        check_properties_of("subscription", &properties)?;
        if !self.is_persistent() {
            let reason = format!(
                "{} is not persistent: its subscriptions last as long as their consumers",
                self.name()
            );
            return Err(BrokerError::NotAllowed(reason));
        }
        self.make_subscription(name, true, start, properties).await.map(drop)
    }

    async fn make_subscription(
        self: &Arc<Self>,
        name: &str,
        durable: bool,
        start: Start,
        properties: Properties,
    ) -> Result<Made, BrokerError> {
        let topic = Arc::clone(self);
        let name = name.to_owned();
        let make = move |core: &Arc<Core>| {
            let _one_at_a_time = topic.changing.lock();
            let mut cursor = core.start_at(start)?;
            // Said from the start, it need not be written before the first message is judged.
            cursor.filtered = core.engine.bindings.chain(&core.name, &name).map(|_| Filtered::default());
            topic.state.lock().check_new(&name, topic.name())?;
            if durable {
                let records = &core.engine.records;
                // A deletion that failed has left what it was to delete.
                if !records.row_places(core.id, &name)?.is_empty() {
                    records.delete_cursor(core.id, &name)?;
                }
                // First, so that none is there without them.
                write_properties(records, core.id, &name, &properties)?;
                records.put_cursor(core.id, &name, &cursor)?;
            }
            let mut state = topic.state.lock();
            state.check_new(&name, topic.name())?;
            let subscription = Subscription::begin(core, &name, durable, cursor, properties);
            state.subscriptions.insert(name, Arc::clone(&subscription));
            drop(state);
            Ok(Made { topic: Arc::clone(&topic), subscription })
        };
        self.core.blocking("making a subscription", make).await
    }

    /// Deletes a subscription and its cursor. With `force`, its consumers are closed first.
    ///
    /// # Errors
    /// When there is none, or it has consumers.
    pub async fn delete_subscription(self: &Arc<Self>, name: &str, force: bool) -> Result<(), BrokerError> {
        self.drop_subscription(name, None, force).await
    }

    /// As [`delete_subscription`](Self::delete_subscription); `asking` may be connected in any case.
    pub(crate) async fn drop_subscription(
        self: &Arc<Self>,
        name: &str,
        asking: Option<u64>,
        force: bool,
    ) -> Result<(), BrokerError> {
        let topic = Arc::clone(self);
        let name = name.to_owned();
        let delete = move |_: &Arc<Core>| {
            let _one_at_a_time = topic.changing.lock();
            let subscription = {
                let mut state = topic.state.lock();
                let Some(subscription) = state.subscriptions.get(&name) else {
                    if *topic.core.end.borrow() == End::Unloaded {
                        // It is there, where the topic is loaded next.
                        state.check_open(topic.name())?;
                    }
                    return Err(BrokerError::SubscriptionNotFound(name));
                };
                let others = subscription.consumers_beside(asking);
                if others > 0 && !force {
                    let reason =
                        format!("subscription {name} is in use by others (connected consumers: {others})");
                    return Err(BrokerError::InUse(reason));
                }
                topic.core.take_out(&mut state, &name).expect("it was just found")
            };
            subscription.delete_cursor()
        };
        self.core.blocking("deleting a subscription", delete).await
    }

    /// What is said of a subscription.
    ///
    /// # Errors
    /// When there is none of this name.
    pub fn subscription_properties(&self, subscription: &str) -> Result<Arc<Properties>, BrokerError> {
        Ok(self.subscription(subscription)?.properties())
    }

    /// Says something else of a subscription; filters read it from the next batch on. Durable when this returns, if the
    /// subscription is.
    ///
    /// # Errors
    /// When there is none of this name, these are too many, or the store cannot write.
    pub async fn set_subscription_properties(
        self: &Arc<Self>,
        subscription: &str,
        properties: Properties,
    ) -> Result<(), BrokerError> {
        check_properties_of("subscription", &properties)?;
        let (topic, name) = (Arc::clone(self), subscription.to_owned());
        let set = move |_: &Arc<Core>| {
            let _one_at_a_time = topic.changing.lock();
            topic.state.lock().check_open(topic.name())?;
            topic.subscription(&name)?.set_properties(properties)
        };
        self.core.blocking("writing the properties of a subscription", set).await
    }

    /// A subscription that lives as long as its [`Consumer`]s ends with the last one.
    pub(crate) fn forget_if_unused(&self, subscription: &Arc<Subscription>) {
        let mut state = self.state.lock();
        let known = state.subscriptions.get(&subscription.name);
        let same = known.is_some_and(|known| Arc::ptr_eq(known, subscription));
        if same && !subscription.has_handles() {
            let _gone = self.core.take_out(&mut state, &subscription.name);
        }
    }
}

fn check_subscription_name(name: &str) -> Result<(), BrokerError> {
    if name.is_empty() || name.len() > MAX_SUBSCRIPTION_NAME_BYTES {
        return Err(BrokerError::Invalid(format!(
            "a subscription's name has 1 to {MAX_SUBSCRIPTION_NAME_BYTES} bytes, this one has {}",
            name.len()
        )));
    }
    Ok(())
}
