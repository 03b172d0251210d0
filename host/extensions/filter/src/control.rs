//! Controls: an operator's pause of a subscription or RocketMQ group, and a subscription's recovery.
//!
//! They are stored and shared with the bindings. The serde names are the stored format.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use weir_text::ShellCommand;
use weir_types::TopicName;

use crate::binding::Target;
use crate::chain::PauseReason;
use crate::recovery::RunningRecovery;

/// A base topic and a subscription, or a RocketMQ group and an empty name.
pub type Subscriber = (Target, String);

/// Returns the subscriber for a subscription of a topic or partition.
pub fn subscriber(topic: &TopicName, subscription: &str) -> Subscriber {
    (Target::Topic(topic.base()), subscription.to_owned())
}

/// What operators have set for one subscriber.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Control {
    /// Whom it concerns.
    pub subscriber: Subscriber,
    /// Set while an operator has paused it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pause: Option<Pause>,
    /// Set until its cursor has passed the messages that return.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recovery: Option<Arc<RunningRecovery>>,
}

/// A pause that lasts until an operator ends it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pause {
    /// The role that has asked for it, or else the address.
    pub by: String,
    /// In milliseconds since the Unix epoch.
    pub since: u64,
}

impl Control {
    /// Returns whether it sets nothing, and so is not stored.
    pub fn is_empty(&self) -> bool {
        self.pause.is_none() && self.recovery.is_none()
    }

    /// Returns the command that ends its pause.
    pub fn resume_command(&self) -> ShellCommand {
        let command = ShellCommand::new("weir subscription resume");
        match &self.subscriber {
            (Target::Topic(topic), name) => command.arg(topic).option("--subscription", name),
            (Target::Group(name) | Target::Pattern(name), _) => command.option("--group", name),
        }
    }

    /// Returns why it stops delivery, if it does.
    pub fn obstacle(&self) -> Option<PauseReason> {
        match (&self.pause, &self.recovery) {
            (Some(pause), _) => Some(PauseReason::ByOperator { by: pause.by.clone() }),
            (None, Some(recovery)) if recovery.holds_delivery() => Some(PauseReason::Rewinding),
            (None, _) => None,
        }
    }
}
