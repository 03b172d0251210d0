//! The server side of the web console: its files, and the routes that summarize state for its views.
//!
//! The routes are part of `/weir/v1`, like all others.

pub(super) mod chain;
mod class_preview;
pub(super) mod files;
mod groups;
mod overview;
mod paging;
mod schema;
mod session;
mod sign_in;
mod topics;

use crate::http::route_builder::{Api, serve};

/// Results whose cost grows with the number of topics, shared between requests.
#[derive(Default)]
pub struct ConsoleCache {
    pub(crate) scan: crate::weir::attention::SharedScan,
    pub(crate) admin_outage: weir_tasks::Problem,
    topics: topics::TopicSearchCache,
}

pub(super) fn routes() -> Api {
    serve! {
        class_preview: preview;
        groups: list;
        overview: overview;
        schema: schema;
        session: session, tenants;
        sign_in: describe, redeem;
        topics: list;
    }
}
