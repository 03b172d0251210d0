//! Chains of filters and transforms.
//!
//! Each chain is bound to a private topic in the host's binding table, so that replacements and failures follow
//! the same rules as for a subscription.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use serde_json::Value;
use weir_filter::binding::MAX_FILTERS;
use weir_filter::{
    Binding, BindingId, Change, Evaluation, FilterRef, Pinned, RequiredName, Sees, Target, Worker,
};
use weir_schema::decode::{ByteOrder, Format, FormatSpec, PayloadSettings, check_descriptor_set};
use weir_types::{Kind, Rewrite, TopicName};

use crate::error::{Error, describe};
use crate::host::{Host, class_name};
use crate::message::Message;
use crate::stack::on_own_stack;

/// Number of messages that are laid out for the extensions at a time.
const VIEW_ROWS: usize = 1000;

/// A filter or transform in a chain. A class name converts into one.
#[derive(Clone, Debug)]
#[must_use]
pub struct Step {
    class: String,
    config: Option<Value>,
}

impl Step {
    /// Uses a class with the configuration that it has in the host.
    pub fn new(class: impl Into<String>) -> Self {
        Self { class: class.into(), config: None }
    }

    /// Gives this step a configuration of its own.
    pub fn config(self, config: Value) -> Self {
        Self { config: Some(config), ..self }
    }
}

impl<T: AsRef<str>> From<T> for Step {
    fn from(class: T) -> Self {
        Self::new(class.as_ref())
    }
}

/// The result of a chain for one message. Do not deliver a message whose outcome you do not know.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Outcome {
    /// Every step accepted the message, and none changed it.
    Accept,
    /// Every step accepted the message, and a transform changed it. Deliver this in place of the original.
    #[non_exhaustive]
    Transform {
        /// The whole payload afterwards.
        payload: Vec<u8>,
        /// All properties afterwards.
        properties: BTreeMap<String, String>,
    },
    /// A filter rejected the message.
    Reject,
    /// A filter wants to see the message again after this delay.
    Reschedule(Duration),
    /// A step gave no verdict.
    #[non_exhaustive]
    Fail {
        /// The class of that step.
        class: String,
        /// The cause. It can quote the original message, including what a transform hides.
        reason: String,
        /// Whether the same version would certainly fail on this message again.
        is_final: bool,
    },
}

/// Filters and transforms that run in order. Each sees the messages that the earlier ones accepted, with their changes.
///
/// A chain follows new versions and configurations of its classes. It owns their instances and a circuit breaker, so
/// keep it between batches, and create one for each thread.
pub struct Chain {
    worker: Worker,
    topic: TopicName,
    bound: Vec<BindingId>,
    /// The topic's chain, and the generation of the table in which it was last looked up.
    current: Option<(u64, Arc<weir_filter::Chain>)>,
    settings: Option<Arc<PayloadSettings>>,
    host: Host,
}

impl Chain {
    pub(crate) fn new(host: &Host, steps: Vec<Step>) -> Result<Self, Error> {
        static NEXT: AtomicU64 = AtomicU64::new(1);
        if !(1..=MAX_FILTERS).contains(&steps.len()) {
            return Err(Error::invalid(format!(
                "the chain has {} steps, expected 1 to {MAX_FILTERS}",
                steps.len()
            )));
        }
        // Only a required binding may transform, so one takes the steps up to the last transform.
        let (mut required, mut ordinary) = (Vec::new(), Vec::new());
        for Step { class, config } in steps {
            let class = class_name(&class)?;
            let kind = host.parts.registry.kind_of_step(&class);
            host.check(&class, kind, config.as_ref())?;
            ordinary.push(FilterRef { class, config });
            if kind == Kind::Transform {
                required.append(&mut ordinary);
            }
        }
        let name = format!("chain-{}", NEXT.fetch_add(1, Ordering::Relaxed));
        let topic = TopicName::new(&name).map_err(Error::invalid)?;
        let name = RequiredName::try_from(name).map_err(Error::invalid)?;
        let binding = |filters| Binding::new(Target::Topic(topic.clone()), filters);
        let bindings = [Binding { required: Some(name), ..binding(required) }, binding(ordinary)];
        let bindings = bindings.into_iter().filter(|binding| !binding.filters.is_empty());
        let (bound, changes): (_, Vec<_>) =
            bindings.map(|binding| (binding.id(), Change::set(binding))).unzip();
        change(host, &changes)?;
        Ok(Self {
            worker: Worker::for_library(),
            topic,
            bound,
            current: None,
            settings: None,
            host: host.clone(),
        })
    }

    /// Decodes payloads that have no schema, or the schema type `PROTOBUF`, as this Protobuf message type.
    /// `descriptor_set` is the output of `protoc --include_imports --descriptor_set_out`.
    ///
    /// # Errors
    /// Fails if the descriptor set is invalid or lacks the type.
    pub fn protobuf(mut self, descriptor_set: &[u8], message_type: &str) -> Result<Self, Error> {
        on_own_stack(|| check_descriptor_set(descriptor_set, message_type).map_err(Error::invalid))?;
        self.settings().protobuf = Some((descriptor_set.to_vec(), message_type.to_owned()));
        Ok(self)
    }

    /// Decodes the schema types `INT16`, `INT32` and `INT64` as Pulsar's Java client writes them.
    #[must_use]
    pub fn big_endian(mut self) -> Self {
        self.settings().byte_order = Some(ByteOrder::Big);
        self
    }

    /// Decodes the schema types `INT16`, `INT32` and `INT64` as Pulsar's Go client writes them.
    #[must_use]
    pub fn little_endian(mut self) -> Self {
        self.settings().byte_order = Some(ByteOrder::Little);
        self
    }

    /// Lets the filters judge each message as it was before any transform.
    ///
    /// # Errors
    /// Fails if a class of the chain can no longer be used.
    pub fn sees_original(self) -> Result<Self, Error> {
        self.sees(Sees::Original)
    }

    /// Lets the filters judge the values that `weir.Redact` has changed.
    ///
    /// # Errors
    /// Fails if a class of the chain can no longer be used.
    pub fn sees_output(self) -> Result<Self, Error> {
        self.sees(Sees::Output)
    }

    fn sees(self, sees: Sees) -> Result<Self, Error> {
        let bindings = self.bound.iter().filter_map(|id| self.host.parts.bindings.find(id));
        let changes = Vec::from_iter(bindings.map(|it| Change::set(Binding { sees: Some(sees), ..it })));
        on_own_stack(|| change(&self.host, &changes))?;
        Ok(self)
    }

    fn settings(&mut self) -> &mut PayloadSettings {
        Arc::make_mut(self.settings.get_or_insert_default())
    }

    /// Evaluates a batch on this thread, and returns one outcome for each message. A replacement takes effect between
    /// batches. Retries are left to the caller.
    ///
    /// A component is stopped at its deadline. A native library cannot be interrupted.
    ///
    /// # Errors
    /// Returns [`ErrorKind::Paused`](crate::ErrorKind::Paused) while a class or table is missing, or a filter reads a
    /// value that `weir.Redact` has changed and the chain has not said [which it means](Self::sees_original). Only a change of the class, the table or the chain ends such a pause.
    ///
    /// The chain also pauses after a class has failed on 32 consecutive messages, which must span three calls if the class
    /// has given a verdict before. It then still evaluates every message that you pass. One verdict ends the pause, and
    /// the failed messages of that batch get [`Outcome::Fail`]. If the messages may be at fault, include later ones in the
    /// next attempt. A component that loops takes its whole deadline, and up to a second more, for each of them.
    pub fn evaluate(&mut self, messages: &[Message]) -> Result<Vec<Outcome>, Error> {
        on_own_stack(|| {
            let pinned = self.current().pin();
            let start = Instant::now();
            let outcomes = self.outcomes(&pinned, messages)?;
            let has_verdict = outcomes.iter().any(|outcome| !matches!(outcome, Outcome::Fail { .. }));
            if has_verdict || outcomes.is_empty() {
                return Ok(outcomes);
            }
            match pinned.open_circuit(start) {
                Some(paused) => Err(Error::paused(paused)),
                None => Ok(outcomes),
            }
        })
    }

    fn outcomes(&mut self, pinned: &Pinned, messages: &[Message]) -> Result<Vec<Outcome>, Error> {
        let mut outcomes = Vec::with_capacity(messages.len());
        for part in messages.chunks(VIEW_ROWS) {
            let formats = self.formats_with_settings(part);
            let mut view = self.worker.view(pinned);
            for message in part {
                message.0.append_to(&mut view);
            }
            for (encoding, format) in view.encodings_mut(0).iter_mut().zip(&formats) {
                encoding.format = Some(format);
            }
            let mut row = 0;
            while row < part.len() {
                // A call counts as one batch for the circuit breaker, however many slices it takes.
                let slice =
                    if outcomes.is_empty() { Worker::evaluate_slice } else { Worker::evaluate_retry_slice };
                let results = match slice(&mut self.worker, pinned, &view, row as u32) {
                    Evaluation::Completed(results) => results,
                    Evaluation::Paused(paused) => return Err(Error::paused(paused)),
                };
                let rewrites = self.worker.rewrites();
                for result in results {
                    outcomes.push(Outcome::new(result, &part[row], rewrites.of(row)));
                    row += 1;
                }
            }
            self.worker.recycle(view);
        }
        Ok(outcomes)
    }

    /// Returns the format of each message under the chain's payload settings, or nothing if it has none.
    fn formats_with_settings(&self, messages: &[Message]) -> Vec<Arc<Format>> {
        let mut formats = Vec::new();
        if self.settings.is_none() {
            return formats;
        }
        for run in messages.chunk_by(|a, b| Arc::ptr_eq(&a.0.format, &b.0.format)) {
            let spec = FormatSpec { settings: self.settings.clone(), ..run[0].0.format.spec().clone() };
            formats.resize(formats.len() + run.len(), Format::cached(spec));
        }
        formats
    }

    fn current(&mut self) -> &Arc<weir_filter::Chain> {
        let bindings = &self.host.parts.bindings;
        let generation = bindings.generation();
        let chain = match self.current.take() {
            Some((seen, chain)) if seen == generation => chain,
            old => {
                let new = bindings.chain_with(&self.topic, "host", &bindings.policy(&self.topic, None), None);
                let new = new.expect("the topic is bound until the chain is dropped");
                // The old one has the state of the circuit breakers.
                old.map(|(_, old)| old).filter(|old| old.is_same(&new)).unwrap_or(new)
            }
        };
        &self.current.insert((generation, chain)).1
    }
}

impl Drop for Chain {
    fn drop(&mut self) {
        let removals = Vec::from_iter(self.bound.drain(..).map(Change::remove));
        if let Err(error) = on_own_stack(|| change(&self.host, &removals)) {
            tracing::warn!(%error, "the classes of a dropped chain stay in use");
        }
    }
}

impl fmt::Debug for Chain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Chain").field("name", &self.topic.local()).finish_non_exhaustive()
    }
}

fn change(host: &Host, changes: &[Change]) -> Result<(), Error> {
    host.parts.bindings.change(changes, &[]).map(drop).map_err(|(_, error)| Error::refused(error))
}

impl Outcome {
    fn new(outcome: weir_filter::Outcome, message: &Message, rewrite: &Rewrite) -> Self {
        use weir_filter::Outcome::{Accept, Deliver, Discard, Reject, Reschedule, Withhold};
        match outcome {
            Accept if rewrite.payload.is_none() && !rewrite.changes_properties() => Self::Accept,
            Accept => Self::Transform {
                payload: rewrite.payload.as_ref().unwrap_or(&message.0.payload).to_vec(),
                properties: message.0.properties_after(rewrite),
            },
            Reject => Self::Reject,
            Reschedule(delay) => Self::Reschedule(delay),
            Deliver(failure) | Withhold(failure) | Discard(failure) => Self::Fail {
                class: failure.class().to_string(),
                reason: describe(&failure),
                is_final: failure.is_final(),
            },
        }
    }
}
