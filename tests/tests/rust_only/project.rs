//! The project as a whole: its structure, documentation, packages, clients and releases.

mod architecture;
mod build;
mod limits_page;
mod links;
pub(crate) mod released;
mod released_api;
mod version;
