//! The project as a whole: its structure, documentation, packages, clients and releases.

mod architecture;
mod client;
mod compatibility;
mod limits_page;
mod packages;
mod readme;
mod released;
mod released_api;
