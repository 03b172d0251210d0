//! The `weir` binary: command line, configuration and wiring.
//!
//! | Module | Contents |
//! | --- | --- |
//! | [`config`] | Every key, where it may be set, and its validation |
//! | [`serve`] | Opens the store and the extensions, binds the listeners, serves and drains |
//! | [`cli`] | The commands |
//!
//! Listing, filtering, acknowledgement and protocol handling are in the library crates.

mod cli;
mod config;
mod serve;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    cli::main()
}
