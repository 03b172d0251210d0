//! TLS, authentication, permissions, tenants and signed extensions.

mod signatures;
mod tokens;
