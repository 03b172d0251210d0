//! The features of this part whose tests all need stock clients.

mod caller_role;
mod tenant_limits;
