//! Required bindings and transforms, with authentication, through a gateway.

mod allow_lists;
mod copies;
mod drift;
mod marker;
mod preview;
mod roles;
mod schemas;
mod views;
