//! Error mapping for the RocketMQ protocol. Every error response gets its code here.

use weir_broker::BrokerError;
use weir_filter::Panicked;
use weir_store::StoreError;
use weir_wire::rocketmq::json::JsonError;
use weir_wire::rocketmq::message::MessageError;
use weir_wire::rocketmq::{FieldError, ResponseCode};

use crate::acl::Refusal;
use crate::group_filters::GroupError;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct RequestError {
    /// The response code, on which clients branch.
    pub(super) code: ResponseCode,
    pub(super) remark: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ErrorKind {
    InvalidRequest,
    Unsupported,
    Forbidden,
    /// The message is invalid, so a retry cannot succeed.
    InvalidMessage,
    TopicNotFound,
    /// The requested group offset or message does not exist.
    NotFound,
    /// An expression or class name in the request is invalid.
    InvalidExpression,
    /// An expression or class name from the group's heartbeats is invalid.
    InvalidSubscription,
    /// The group's heartbeats reported no such subscription.
    SubscriptionNotFound,
    /// The group's heartbeats reported an older version of the subscription.
    SubscriptionOutdated,
    /// The group has no members.
    NotOnline,
    /// A limit was reached; a retry may succeed.
    Busy,
    /// weir is shutting down, or its storage is unavailable.
    Unavailable,
}

fn code(kind: ErrorKind) -> ResponseCode {
    match kind {
        ErrorKind::InvalidRequest => ResponseCode::SystemError,
        ErrorKind::Unsupported => ResponseCode::RequestCodeNotSupported,
        ErrorKind::Forbidden => ResponseCode::NoPermission,
        ErrorKind::InvalidMessage => ResponseCode::MessageIllegal,
        ErrorKind::TopicNotFound => ResponseCode::TopicNotExist,
        ErrorKind::NotFound => ResponseCode::QueryNotFound,
        ErrorKind::InvalidExpression => ResponseCode::SubscriptionParseFailed,
        ErrorKind::InvalidSubscription => ResponseCode::FilterDataNotExist,
        ErrorKind::SubscriptionNotFound => ResponseCode::SubscriptionNotExist,
        ErrorKind::SubscriptionOutdated => ResponseCode::SubscriptionNotLatest,
        ErrorKind::NotOnline => ResponseCode::ConsumerNotOnline,
        ErrorKind::Busy => ResponseCode::SystemBusy,
        ErrorKind::Unavailable => ResponseCode::ServiceNotAvailable,
    }
}

impl RequestError {
    pub(super) fn new(kind: ErrorKind, remark: impl Into<String>) -> Self {
        Self { code: code(kind), remark: remark.into() }
    }

    pub(super) fn invalid(remark: impl Into<String>) -> Self {
        Self::new(ErrorKind::InvalidRequest, remark)
    }

    /// Returns the error for an unsupported request code. The leading space matches RocketMQ's text.
    pub(super) fn unsupported(code: i32) -> Self {
        Self::new(ErrorKind::Unsupported, format!(" request type {code} not supported"))
    }

    /// Returns the error for aborted work, which happens only during shutdown or after a panic.
    pub(super) fn internal(cause: &impl std::fmt::Display) -> Self {
        Self::new(ErrorKind::Unavailable, format!("the request was aborted: {cause}"))
    }

    pub(super) fn topic_not_found(topic: &str) -> Self {
        Self::new(ErrorKind::TopicNotFound, format!("topic[{topic}] not exist, apply first please!"))
    }

    /// Returns whether the message itself is invalid, so that a retry cannot succeed.
    pub(super) fn is_permanent(&self) -> bool {
        self.code == code(ErrorKind::InvalidMessage)
    }
}

impl From<FieldError> for RequestError {
    fn from(error: FieldError) -> Self {
        Self::invalid(error.to_string())
    }
}

impl From<JsonError> for RequestError {
    fn from(error: JsonError) -> Self {
        Self::invalid(format!("cannot decode the request body: {error}"))
    }
}

impl From<MessageError> for RequestError {
    fn from(error: MessageError) -> Self {
        Self::new(ErrorKind::InvalidMessage, error.to_string())
    }
}

impl From<Refusal> for RequestError {
    fn from(refusal: Refusal) -> Self {
        Self::new(ErrorKind::Forbidden, refusal.to_string())
    }
}

impl From<GroupError> for RequestError {
    fn from(error: GroupError) -> Self {
        Self::new(
            if error.is_busy() { ErrorKind::Busy } else { ErrorKind::InvalidRequest },
            error.to_string(),
        )
    }
}

impl From<Panicked> for RequestError {
    fn from(panicked: Panicked) -> Self {
        Self::internal(&panicked)
    }
}

impl From<BrokerError> for RequestError {
    fn from(error: BrokerError) -> Self {
        let kind = match &error {
            BrokerError::TopicNotFound(_) => ErrorKind::TopicNotFound,
            BrokerError::TooLarge { .. } | BrokerError::Storage(StoreError::EntryTooLarge { .. }) => {
                ErrorKind::InvalidMessage
            }
            BrokerError::TooMany(_) | BrokerError::Storage(StoreError::Busy { .. }) => ErrorKind::Busy,
            BrokerError::Closing(_) | BrokerError::Storage(_) => ErrorKind::Unavailable,
            BrokerError::NotAllowed(_) => ErrorKind::Forbidden,
            _ => ErrorKind::InvalidRequest,
        };
        Self::new(kind, error.to_string())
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
            let rejection = RequestError::from(error.clone());
            assert_eq!((rejection.code, &rejection.remark), (code, &error.to_string()));
            assert_eq!(rejection.is_permanent(), code == ResponseCode::MessageIllegal);
        }
        assert_eq!(RequestError::unsupported(351).remark, " request type 351 not supported");
    }
}
