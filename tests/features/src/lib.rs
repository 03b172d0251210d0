//! The dependency features that all development builds share. This crate has no code.
//!
//! Cargo compiles a dependency again, with everything that uses it, when its features differ. `make run` and the
//! guests therefore select this package too, and so get the features that the tests enable. Release builds do not.
//! None of these features changes what weir does; Tokio's `test-util` only lets a test pause the clock.
