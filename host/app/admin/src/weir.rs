//! weir's own API under `/weir/v1`, which works in both modes.

pub(crate) mod attention;
pub(crate) mod audit;
pub(crate) mod bindings;
pub(crate) mod candidate;
pub(crate) mod change;
pub(crate) mod chosen_classes;
pub(crate) mod class_change;
mod class_rollback;
pub(crate) mod extensions;
pub(crate) mod gateway;
pub(crate) mod gateway_status;
pub(crate) mod history;
pub(crate) mod lister;
pub(crate) mod logs;
pub(crate) mod manifest;
pub(crate) mod message_diagnosis;
pub(crate) mod message_search;
pub(crate) mod objects;
pub(crate) mod pause;
pub(crate) mod preview;
pub(crate) mod quarantine;
pub(crate) mod recovery;
pub(crate) mod replay;
pub(crate) mod rewind;
pub(crate) mod rocketmq;
pub(crate) mod status;
pub(crate) mod subscription_tools;
pub(crate) mod tables;
pub(crate) mod topic_lists;
pub(crate) mod trace;
pub(crate) mod upload;
pub(crate) mod upload_config;

use axum::http::StatusCode;
use serde_json::{Map, Value};

use crate::http::route_builder::{Api, serve};
use crate::http::signature::Content;

/// Returns the handlers of [`weir_model::routes`], except those that only the console uses.
pub(crate) fn routes() -> Api {
    let (created, rows) = ([StatusCode::OK, StatusCode::CREATED], Content::lines::<Map<String, Value>>());
    serve! {
        audit: list;
        bindings: list, post, put, remove;
        candidate: diff, promote;
        class_rollback: rollback;
        extensions: list, list_missing, rejected_files, show, remove, clear_crash, config, set_config, clear_config;
        extensions: register.statuses(&created), register_declared.statuses(&created);
        gateway: forget, init;
        gateway_status: report;
        history: list, roll_back;
        lister: choose, diff, preview, reset, show;
        logs: logs;
        manifest: apply, artifact, diff, export;
        message_diagnosis: diagnose;
        message_search: search;
        objects: claim;
        pause: pause, resume;
        preview: check, diff, dry_run;
        quarantine: count, drop_messages, list, release, show;
        replay: replay.optional();
        rewind: recover, rewind;
        rocketmq: topics;
        status: ready.statuses(&[StatusCode::OK, StatusCode::SERVICE_UNAVAILABLE]);
        subscription_tools: assign, delete, list;
        tables: list, show, put, remove, roll_back, get_row, export.returns(rows);
        topic_lists: all.listing();
        trace: trace;
    }
}
