//! The command line.

mod gateway_check;
