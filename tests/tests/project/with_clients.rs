//! The features of this part whose tests all need stock clients.

mod readme;
