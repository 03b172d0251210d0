//! Componentizer for compilers that emit only core modules for WASI preview 1.
//!
//! It attaches the contract's types to the module and links it with `componentize/adapter.wat`, so that
//! authors need no WebAssembly tools besides their compiler.

use std::path::{Path, PathBuf};

use wit_component::{ComponentEncoder, StringEncoding, embed_component_metadata};
use wit_parser::Resolve;

use crate::{Build, Error, Kind, WIT, files};

const ADAPTER: &str = include_str!("componentize/adapter.wat");
const ADAPTER_WIT: &str = include_str!("componentize/adapter.wit");

/// What happens when a component tries to sleep, which none can.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sleep {
    /// The call fails.
    Fails,
    /// The call returns at once. This is for runtimes to which an error is fatal.
    Returns,
}

/// Makes a component from the core module in a file, and returns its path.
pub(crate) fn componentize(build: &Build<'_>, module: &Path, sleep: Sleep) -> Result<PathBuf, Error> {
    build.step("Linking the component");
    let path = build.scratch.join("component.wasm");
    files::write(&path, &encode(files::read(module)?, build.manifest.kind, sleep)?)?;
    Ok(path)
}

pub(crate) fn encode(module: Vec<u8>, kind: Kind, sleep: Sleep) -> Result<Vec<u8>, Error> {
    ComponentEncoder::default()
        .validate(true)
        .module(&with_world(module, WIT, kind.world()))
        .and_then(|encoder| encoder.adapter("wasi_snapshot_preview1", &adapter(sleep)))
        .and_then(ComponentEncoder::encode)
        .map_err(|error| {
            Error::Invalid(format!(
                "cannot link the component: {error:#}; the program must use weir's SDK, and can import only \
                 the functions of weir and WASI"
            ))
        })
}

fn adapter(sleep: Sleep) -> Vec<u8> {
    let returns = u8::from(sleep == Sleep::Returns);
    let text = format!("{ADAPTER}(global $sleep_returns i32 (i32.const {returns}))");
    with_world(wat::parse_str(text).expect("the adapter is valid"), ADAPTER_WIT, "adapter")
}

/// Appends the section that states which world a module implements.
fn with_world(mut module: Vec<u8>, wit: &str, world: &str) -> Vec<u8> {
    let mut resolve = Resolve::default();
    resolve
        .push_str("embedded.wit", wit)
        .and_then(|package| resolve.select_world(&[package], Some(world)))
        .and_then(|world| embed_component_metadata(&mut module, &resolve, world, StringEncoding::UTF8, false))
        .expect("the embedded WIT is valid and has the world");
    module
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_names_what_the_module_lacks_or_cannot_import() {
        for (module, cause) in [
            ("(module)", "weir:extension/meta@1.0.0"),
            (r#"(module (import "env" "launch" (func)))"#, "launch"),
        ] {
            let error = encode(wat::parse_str(module).unwrap(), Kind::Filter, Sleep::Fails).unwrap_err();
            assert!(error.to_string().contains(cause), "{error}");
        }
    }
}
