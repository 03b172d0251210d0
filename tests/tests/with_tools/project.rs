//! The project as a whole: its structure, documentation, packages, clients and releases.

mod packages;
