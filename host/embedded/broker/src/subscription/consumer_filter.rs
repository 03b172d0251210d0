//! The consumer filter of a subscription: which one applies, and which consumers may join.

use std::sync::Arc;

use tokio::time::Instant;
use weir_filter::consumer_filter::{ConsumerFilter, Refusal, check_joining, check_new_expression, text_in};
use weir_pipeline::SchemaSource as _;

use super::Subscription;
use super::dispatch_state::DispatchState;
use super::pause_status::ChainCache;
use super::properties::Properties;
use super::types::SubscriptionType;
use crate::error::BrokerError;
use crate::topic_core::TopicCore;

/// A subscription's filter, and where it comes from.
#[derive(Clone, PartialEq)]
pub(super) enum FilterSource {
    None,
    /// The subscription's properties.
    Stored(Arc<ConsumerFilter>),
    /// All connected consumers. It ends with the last of them.
    Consumers(Arc<ConsumerFilter>),
}

impl FilterSource {
    pub(super) fn filter(&self) -> Option<&Arc<ConsumerFilter>> {
        match self {
            Self::None => None,
            Self::Stored(filter) | Self::Consumers(filter) => Some(filter),
        }
    }

    /// Returns the source after a consumer has joined a subscription that stores no filter.
    fn join(&self, stated: Option<Arc<ConsumerFilter>>, is_first: bool) -> Result<Self, Refusal> {
        if is_first || self.filter() == stated.as_ref() {
            return Ok(stated.map_or(Self::None, Self::Consumers));
        }
        let theirs =
            self.filter().map_or("no filter".into(), |filter| format!("the filter {:?}", filter.text()));
        Err(Refusal(format!(
            "the subscription's other consumers have {theirs}, and all must have the same; use another \
             subscription, or close them first"
        )))
    }
}

impl Subscription {
    /// Returns the source after a consumer that states this filter has joined.
    pub(super) fn join_filter(
        &self,
        stated: Option<Arc<ConsumerFilter>>,
        kind: SubscriptionType,
        is_first: bool,
    ) -> Result<FilterSource, Refusal> {
        let (source, text) = (self.filter_source(), stated.as_deref().map(ConsumerFilter::text));
        let is_stored = matches!(source, FilterSource::Stored(_));
        // A stored filter is ignored while consumer filters are off.
        let properties = if is_stored { self.properties() } else { Arc::default() };
        let is_shared = self.durable && kind != SubscriptionType::Exclusive;
        check_joining((&self.topic.name, &self.name), &properties, text, is_shared)?;
        if is_stored { Ok(source) } else { source.join(stated, is_first) }
    }

    /// Changes the filter. The results of an evaluation in progress are discarded.
    pub(super) fn set_filter_source(&self, state: &mut DispatchState, source: FilterSource) {
        let mut cache = self.chain_cache.lock();
        if cache.source != source {
            let audience = std::mem::replace(&mut *cache, ChainCache::new(source)).audience;
            cache.audience = audience;
            state.checked_bindings = None;
            state.restart_evaluation(Instant::now());
            self.wake.notify_one();
        }
    }

    pub(super) fn filter_source(&self) -> FilterSource {
        self.chain_cache.lock().source.clone()
    }
}

impl TopicCore {
    /// Checks the filter that a client states, if any. `existing` are the properties of the subscription, if that exists.
    /// `may_be_running` tells that a consumer may have had the filter before it reconnected.
    pub(crate) async fn admit_filter(
        self: &Arc<Self>,
        text: Option<&str>,
        existing: Option<Arc<Properties>>,
        may_be_running: bool,
    ) -> Result<Option<Arc<ConsumerFilter>>, BrokerError> {
        let is_new = text != existing.as_deref().and_then(text_in);
        let Some(text) = text.map(str::to_owned) else { return Ok(None) };
        let admit = move |core: &Arc<Self>| {
            let filter = core.context.consumer_filters.admit(&core.name, &text).map_err(|mut error| {
                error.is_temporary |= existing.is_some_and(|it| error.may_pass_on(&it));
                error
            })?;
            if is_new {
                check_new_expression(&text, || {
                    core.context.schemas.latest(&core.name).ok().filter(|_| !may_be_running)
                })?;
            }
            Ok(Some(filter))
        };
        self.blocking("checking a consumer filter", admit).await
    }
}
