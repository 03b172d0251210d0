//! Extension projects: what `weir new` writes and `weir build` compiles.
//!
//! The SDKs are not published as packages. The binary embeds them, and each project or Cargo workspace gets a
//! copy in `.weir`, which every build refreshes.
//!
//! Start with [`create`] and [`build()`]. Everything that differs between languages is in a [`Language`].

mod build;
mod componentize;
mod embedded;
mod error;
mod files;
pub mod java;
mod languages;
mod manifest;
mod project;
mod samples;
mod snapshots;
#[cfg(test)]
mod tests;

use build::Build;
pub use error::Error;
pub use languages::Language;
pub use manifest::{Kind, Manifest};
pub use project::{Artifacts, BuildOptions, build, create};
pub use samples::SampleOption;

/// The contract that components implement.
const WIT: &str = include_str!("../../../../wit/weir.wit");
