//! weir's own API under `/weir/v1`, which works in both modes.

pub(crate) mod attention;
pub(crate) mod audit;
pub(crate) mod bindings;
pub(crate) mod candidate;
pub(crate) mod commit;
pub(crate) mod extensions;
pub(crate) mod gateway;
pub(crate) mod history;
pub(crate) mod lister;
pub(crate) mod logs;
pub(crate) mod manifest;
pub(crate) mod message_diagnosis;
pub(crate) mod message_search;
pub(crate) mod preview;
pub(crate) mod quarantine;
pub(crate) mod replay;
pub(crate) mod rocketmq;
pub(crate) mod status;
pub(crate) mod subscription_tools;
pub(crate) mod tables;
pub(crate) mod topic_lists;
pub(crate) mod trace;
pub(crate) mod upload;
pub(crate) mod upload_config;
