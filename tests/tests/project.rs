//! The project as a whole: its structure, documentation, packages, clients and releases.

mod architecture;
mod build;
pub(crate) mod compatibility;
mod limits_page;
mod links;
pub(crate) mod released;
mod released_api;
mod version;
pub(crate) mod with_brokers;
pub(crate) mod with_tools;
