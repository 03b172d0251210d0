//! The features of this part whose tests all need stock clients.

mod end_to_end;
mod lookups;
mod rollback;
