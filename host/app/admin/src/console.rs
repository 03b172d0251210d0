//! The server side of the web console: its files, and the routes that summarize state for its views.
//!
//! The routes are part of `/weir/v1` and have rows in the permission table, like all others.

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

use crate::http::route_builder::Api;

/// Results whose cost grows with the number of topics, shared between requests.
#[derive(Default)]
pub struct ConsoleCache {
    pub(crate) scan: crate::weir::attention::SharedScan,
    pub(crate) admin_outage: weir_tasks::Problem,
    topics: topics::TopicSearchCache,
}

pub(super) fn routes() -> Api {
    session::routes()
        .merge(sign_in::routes())
        .merge(overview::routes())
        .merge(topics::routes())
        .merge(groups::routes())
        .merge(schema::routes())
        .merge(class_preview::routes())
}
