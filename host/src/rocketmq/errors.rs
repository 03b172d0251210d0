//! Error mapping for the RocketMQ protocol. Every error response gets its code here.

use weir_broker::{BrokerError, StoreError};
use weir_wire::rocketmq::json::JsonError;
use weir_wire::rocketmq::message::MessageError;
use weir_wire::rocketmq::{FieldError, ResponseCode};

/// The error response to a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Refused {
    /// The response code, on which clients branch.
    pub(super) code: ResponseCode,
    /// The human-readable error message.
    pub(super) remark: String,
}

/// The kind of a request error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    /// The request is invalid.
    Request,
    /// weir does not support the request.
    NotServed,
    /// The client is not permitted to make the request.
    Forbidden,
    /// The message is invalid, so a retry cannot succeed.
    Message,
    /// The topic does not exist.
    NoTopic,
    /// The requested group offset or message does not exist.
    NotFound,
    /// An expression or class name in the request is invalid.
    Expression,
    /// An expression or class name from the group's heartbeats is invalid.
    Unusable,
    /// The group's heartbeats reported no such subscription.
    Unsubscribed,
    /// The group's heartbeats reported an older version of the subscription.
    Outdated,
    /// The group has no members.
    NotOnline,
    /// A limit was reached; a retry may succeed.
    TooMany,
    /// weir is shutting down, or its storage is unavailable.
    Stopping,
}

/// Maps an error kind to its response code.
fn code(fault: Fault) -> ResponseCode {
    match fault {
        Fault::Request => ResponseCode::SystemError,
        Fault::NotServed => ResponseCode::RequestCodeNotSupported,
        Fault::Forbidden => ResponseCode::NoPermission,
        Fault::Message => ResponseCode::MessageIllegal,
        Fault::NoTopic => ResponseCode::TopicNotExist,
        Fault::NotFound => ResponseCode::QueryNotFound,
        Fault::Expression => ResponseCode::SubscriptionParseFailed,
        Fault::Unusable => ResponseCode::FilterDataNotExist,
        Fault::Unsubscribed => ResponseCode::SubscriptionNotExist,
        Fault::Outdated => ResponseCode::SubscriptionNotLatest,
        Fault::NotOnline => ResponseCode::ConsumerNotOnline,
        Fault::TooMany => ResponseCode::SystemBusy,
        Fault::Stopping => ResponseCode::ServiceNotAvailable,
    }
}

impl Refused {
    pub(super) fn new(fault: Fault, remark: impl Into<String>) -> Self {
        Self { code: code(fault), remark: remark.into() }
    }

    /// Returns the error for an unsupported request code. The leading space matches RocketMQ's text.
    pub(super) fn not_served(code: i32) -> Self {
        Self::new(Fault::NotServed, format!(" request type {code} not supported"))
    }

    /// Returns the error for aborted work, which happens only during shutdown or after a panic.
    pub(super) fn internal(given_up: &impl std::fmt::Display) -> Self {
        Self::new(Fault::Stopping, format!("the request was aborted: {given_up}"))
    }

    pub(super) fn no_topic(topic: &str) -> Self {
        Self::new(Fault::NoTopic, format!("topic[{topic}] not exist, apply first please!"))
    }

    /// Returns whether the message itself is invalid, so that a retry cannot succeed.
    pub(super) fn is_for_good(&self) -> bool {
        self.code == code(Fault::Message)
    }
}

/// A header field is missing or invalid.
impl From<FieldError> for Refused {
    fn from(error: FieldError) -> Self {
        Self::new(Fault::Request, error.to_string())
    }
}

/// The request body is invalid.
impl From<JsonError> for Refused {
    fn from(error: JsonError) -> Self {
        Self::new(Fault::Request, format!("cannot decode the request body: {error}"))
    }
}

/// The message is invalid.
impl From<MessageError> for Refused {
    fn from(error: MessageError) -> Self {
        Self::new(Fault::Message, error.to_string())
    }
}

impl From<BrokerError> for Refused {
    fn from(error: BrokerError) -> Self {
        let fault = match &error {
            BrokerError::TopicNotFound(_) => Fault::NoTopic,
            BrokerError::TooLarge { .. } | BrokerError::Storage(StoreError::EntryTooLarge { .. }) => {
                Fault::Message
            }
            BrokerError::TooMany(_) | BrokerError::Storage(StoreError::Busy { .. }) => Fault::TooMany,
            BrokerError::Closing(_) | BrokerError::Storage(_) => Fault::Stopping,
            BrokerError::NotAllowed(_) => Fault::Forbidden,
            _ => Fault::Request,
        };
        Self::new(fault, error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn broker_errors_map_to_response_codes() {
        let busy = StoreError::Busy { entries: 1, bytes: 1 };
        let too_large = StoreError::EntryTooLarge { bytes: 2, limit: 1 };
        for (error, code) in [
            (BrokerError::TopicNotFound("T".into()), ResponseCode::TopicNotExist),
            (BrokerError::TooLarge { size: 2, max: 1 }, ResponseCode::MessageIllegal),
            (BrokerError::Storage(busy), ResponseCode::SystemBusy),
            (BrokerError::Storage(too_large), ResponseCode::MessageIllegal),
            (BrokerError::Storage(StoreError::Closed), ResponseCode::ServiceNotAvailable),
            (BrokerError::Closing("shutting down".into()), ResponseCode::ServiceNotAvailable),
            (BrokerError::Invalid("no".into()), ResponseCode::SystemError),
        ] {
            let refused = Refused::from(error.clone());
            assert_eq!((refused.code, &refused.remark), (code, &error.to_string()));
            assert_eq!(refused.is_for_good(), code == ResponseCode::MessageIllegal);
        }
        assert_eq!(Refused::not_served(351).remark, " request type 351 not supported");
    }
}
