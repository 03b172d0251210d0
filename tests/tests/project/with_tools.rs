//! The features of this part whose tests all need other tools.

pub(crate) mod packages;
