//! Host functions available to components: logging, payloads, tables, topic sets and a subset of WASI.
//!
//! Standard output and error go to the guest log, the environment and arguments are empty, and random numbers and
//! the time are provided. All other WASI functions can be imported but trap when called.

use wasmtime::Engine;
use wasmtime::component::types::{ComponentInstance, ComponentItem};
use wasmtime::component::{
    Component, ComponentType, InstancePre, Linker, LinkerInstance, Lower, Resource, ResourceType,
};

use weir_text::{Reason, reason};

use super::deadline::CHECK_INTERVAL_BYTES;
use super::instance_state::{Context, InstanceState, Stream};
use super::limits::MAX_HOST_CALL_BYTES;
use super::{clocks, topic_sets};
use crate::artifact::calls;
use crate::guest_log::truncate_reason;
use crate::limits::Grants;

/// The interfaces of the contract. Imports and exports are both matched by semantic version.
pub(super) const META: &str = "weir:extension/meta@1.0.0";
pub(super) const FILTER: &str = "weir:extension/filter@1.0.0";
pub(super) const LISTER: &str = "weir:extension/lister@1.0.0";
pub(super) const TRANSFORM: &str = "weir:extension/transform@1.0.0";
const HOST: &str = "weir:extension/host@1.0.0";
const TOPICS: &str = "weir:extension/topics@1.0.0";

/// Write size reported by WASI's `check-write`.
const WRITE_PERMIT_BYTES: u64 = 4096;

/// Resolves all imports of a component.
///
/// # Errors
/// Fails if an import belongs to neither the contract nor WASI, or has the wrong type.
pub(super) fn link(component: &Component, grants: Grants) -> Result<InstancePre<InstanceState>, String> {
    let engine = component.engine();
    let mut linker = Linker::<InstanceState>::new(engine);
    for (name, import) in component.component_type().imports(engine) {
        let ComponentItem::ComponentInstance(interface) = &import.ty else {
            return Err(unknown_import(name));
        };
        define(&mut linker, engine, name, interface, grants)?;
    }
    let type_mismatch = |error: wasmtime::Error| {
        let error = truncate_reason(&format!("{error:#}"));
        format!("an import of the component does not match the type that weir provides: {error}")
    };
    linker.define_unknown_imports_as_traps(component).map_err(type_mismatch)?;
    linker.instantiate_pre(component).map_err(type_mismatch)
}

/// Defines an imported interface under the exact name that the component uses. Once an exact name is defined,
/// the linker does not look for other versions.
pub(super) fn define(
    linker: &mut Linker<InstanceState>,
    engine: &Engine,
    name: &str,
    interface: &ComponentInstance,
    grants: Grants,
) -> Result<(), String> {
    let (path, version) = name.split_once('@').unwrap_or((name, ""));
    let contract_interface = [HOST, TOPICS].into_iter().find(|known| known.split('@').next() == Some(path));
    if contract_interface.is_none() && !path.starts_with("wasi:") {
        return Err(unknown_import(name));
    }
    if let Some(contract_interface) = contract_interface
        && !version.starts_with("1.")
    {
        let (version, name) = (truncate_reason(version), truncate_reason(name));
        return Err(format!(
            "the component was built for contract version {version}, but this host supports 1.x: it \
                 imports {name}; expected {contract_interface}"
        ));
    }
    let defined = linker.instance(name).and_then(|mut instance| match contract_interface {
        Some(HOST) => host(&mut instance),
        Some(_) => topic_sets::define(&mut instance),
        None => wasi(&mut instance, engine, path, interface, grants),
    });
    defined.map_err(|error| {
        let (name, error) = (truncate_reason(name), truncate_reason(&format!("{error:#}")));
        format!("cannot link the import {name}: {error}")
    })
}

fn unknown_import(name: &str) -> String {
    let name = truncate_reason(name);
    format!(
        "the component imports {name:?}, which weir does not provide; expected {HOST}, {TOPICS} or wasi:*"
    )
}

fn host(instance: &mut LinkerInstance<'_, InstanceState>) -> wasmtime::Result<()> {
    instance.func_wrap("log", |mut context: Context<'_>, (level, text): (u8, String)| {
        context.data_mut().log.line(level, &text);
        context.data_mut().time_budget.charge(text.len())
    })?;
    instance.func_wrap("payload", |mut context: Context<'_>, (index,): (u32,)| {
        let payloads = &context.data().payloads;
        let payload = match payloads.get(index as usize) {
            Some(Some(payload)) => Ok(payload.to_vec()),
            Some(None) => Err(format!("message {index} has no payload")),
            None if payloads.is_empty() => Err("the filter did not declare the payload field".into()),
            None => Err(format!("there is no message {index} in this batch")),
        };
        context.data_mut().time_budget.charge(payload.as_ref().map_or(0, Vec::len))?;
        Ok((payload,))
    })?;
    instance.func_wrap("declare-table", |mut context: Context<'_>, (table, columns): (String, String)| {
        context.data_mut().time_budget.check()?;
        Ok((calls::declare_table(&table, &columns),))
    })?;
    instance.func_wrap("table-row", |mut context: Context<'_>, (table, key): (String, String)| {
        charge_lookup(&mut context, table.len() + key.len(), calls::table_row(&table, &key))
    })?;
    instance.func_wrap(
        "table-cell",
        |mut context: Context<'_>, (table, key, column): (String, String, String)| {
            let found = weir_table::scope::cell(&table, &key, &column);
            charge_lookup(&mut context, table.len() + key.len() + column.len(), found)
        },
    )
}

type Found = Result<Option<String>, String>;

fn charge_lookup(context: &mut Context<'_>, arguments: usize, found: Found) -> wasmtime::Result<(Found,)> {
    let result = found.iter().flatten().map(String::len).sum::<usize>();
    context.data_mut().time_budget.charge(arguments + result).map(|()| (found,))
}

/// The WASI I/O error resource. It is never constructed.
struct IoError;

/// The WASI resource for polling a stream's readiness.
struct Pollable;

#[derive(ComponentType, Lower)]
#[component(variant)]
#[expect(dead_code, reason = "WASI defines error cases that cannot occur when writing to the log")]
enum StreamError {
    #[component(name = "last-operation-failed")]
    LastOperationFailed(Resource<IoError>),
    #[component(name = "closed")]
    Closed,
}

/// Handles of standard output and standard error. They live as long as the instance.
const OUTPUT: u32 = 1;
const ERROR: u32 = 2;

fn stream(handle: &Resource<Stream>) -> Stream {
    if handle.rep() == ERROR { Stream::Error } else { Stream::Output }
}

/// Defines the supported WASI functions. A resource shared by several interfaces must have the same type in
/// all of them, so it is defined in every interface that names it.
fn wasi(
    instance: &mut LinkerInstance<'_, InstanceState>,
    engine: &Engine,
    path: &str,
    interface: &ComponentInstance,
    grants: Grants,
) -> wasmtime::Result<()> {
    let shared = [
        ("output-stream", ResourceType::host::<Stream>()),
        ("pollable", ResourceType::host::<Pollable>()),
        ("error", ResourceType::host::<IoError>()),
    ];
    for (name, resource) in shared {
        let item = interface.get_export(engine, name).map(|item| item.ty);
        if matches!(item, Some(ComponentItem::Resource(_))) {
            instance.resource(name, resource, |_, _| Ok(()))?;
        }
    }
    match path {
        "wasi:io/streams" => {
            type WriteResult = Result<(), StreamError>;
            instance.func_wrap(
                "[method]output-stream.check-write",
                |_: Context<'_>, (_,): (Resource<Stream>,)| Ok((Ok::<u64, StreamError>(WRITE_PERMIT_BYTES),)),
            )?;
            for name in ["[method]output-stream.write", "[method]output-stream.blocking-write-and-flush"] {
                instance.func_wrap(
                    name,
                    |mut context: Context<'_>, (to, bytes): (Resource<Stream>, Vec<u8>)| {
                        let InstanceState { time_budget, log, .. } = context.data_mut();
                        for chunk in bytes.chunks(CHECK_INTERVAL_BYTES) {
                            time_budget.charge(chunk.len())?;
                            log.write(stream(&to), chunk);
                        }
                        Ok((WriteResult::Ok(()),))
                    },
                )?;
            }
            for name in ["[method]output-stream.flush", "[method]output-stream.blocking-flush"] {
                instance.func_wrap(name, |_: Context<'_>, (_,): (Resource<Stream>,)| {
                    Ok((WriteResult::Ok(()),))
                })?;
            }
            instance
                .func_wrap("[method]output-stream.subscribe", |_: Context<'_>, (_,): (Resource<Stream>,)| {
                    Ok((Resource::<Pollable>::new_own(0),))
                })
        }
        // The log is always ready. Creating a clock pollable traps.
        "wasi:io/poll" => {
            instance
                .func_wrap("[method]pollable.block", |_: Context<'_>, (_,): (Resource<Pollable>,)| Ok(()))?;
            instance.func_wrap("[method]pollable.ready", |_: Context<'_>, (_,): (Resource<Pollable>,)| {
                Ok((true,))
            })
        }
        "wasi:cli/stdout" => instance
            .func_wrap("get-stdout", |_: Context<'_>, (): ()| Ok((Resource::<Stream>::new_own(OUTPUT),))),
        "wasi:cli/stderr" => instance
            .func_wrap("get-stderr", |_: Context<'_>, (): ()| Ok((Resource::<Stream>::new_own(ERROR),))),
        // A Rust panic reads RUST_BACKTRACE, and Python reads both lists in its first call.
        "wasi:cli/environment" => {
            instance.func_wrap("get-environment", |context: Context<'_>, (): ()| {
                Ok((context.data().environment(),))
            })?;
            instance.func_wrap("get-arguments", |_: Context<'_>, (): ()| Ok((Vec::<String>::new(),)))
        }
        "wasi:clocks/wall-clock" => clocks::define_wall(instance, grants),
        "wasi:clocks/monotonic-clock" => clocks::define_monotonic(instance, grants),
        // Every Rust `HashMap` requests a seed, so that key collisions are unpredictable.
        "wasi:random/insecure-seed" => instance
            .func_wrap("insecure-seed", |mut context: Context<'_>, (): ()| {
                Ok(((random_u64(&mut context)?, random_u64(&mut context)?),))
            }),
        // Python and Go seed their generators when an instance starts.
        "wasi:random/random" => random(instance, "get-random-bytes", "get-random-u64"),
        "wasi:random/insecure" => random(instance, "get-insecure-random-bytes", "get-insecure-random-u64"),
        _ => Ok(()),
    }
}

/// Defines the two functions of a WASI random interface, with the operating system as their source.
fn random(
    instance: &mut LinkerInstance<'_, InstanceState>,
    bytes_name: &str,
    u64_name: &str,
) -> wasmtime::Result<()> {
    instance.func_wrap(bytes_name, |mut context: Context<'_>, (len,): (u64,)| {
        let Some(len) = usize::try_from(len).ok().filter(|len| *len <= MAX_HOST_CALL_BYTES) else {
            wasmtime::bail!("the component requested {len} random bytes; the limit is {MAX_HOST_CALL_BYTES}");
        };
        let mut bytes = vec![0; len];
        fill_random(&mut context, &mut bytes)?;
        Ok((bytes,))
    })?;
    instance.func_wrap(u64_name, |mut context: Context<'_>, (): ()| Ok((random_u64(&mut context)?,)))
}

fn random_u64(context: &mut Context<'_>) -> wasmtime::Result<u64> {
    let mut bytes = [0; 8];
    fill_random(context, &mut bytes)?;
    Ok(u64::from_le_bytes(bytes))
}

fn fill_random(context: &mut Context<'_>, bytes: &mut [u8]) -> wasmtime::Result<()> {
    for chunk in bytes.chunks_mut(CHECK_INTERVAL_BYTES) {
        context.data_mut().time_budget.charge(chunk.len())?;
        getrandom::fill(chunk)?;
    }
    Ok(())
}

/// Describes the imports through which a component would reach outside, and that trap when called.
pub(super) fn describe_trapping(component: &Component) -> Option<String> {
    let (ty, engine) = (component.component_type(), component.engine());
    let is_imported = |prefix: &&str| ty.imports(engine).any(|(name, _)| name.starts_with(*prefix));
    let outside = ["wasi:filesystem", "wasi:sockets", "wasi:http"].into_iter().filter(is_imported);
    let names = Vec::from_iter(outside).join(", ");
    (!names.is_empty()).then(|| {
        format!(
            "the component imports {names}, but the sandbox has no files or network. A call that uses them fails; if \
             it must, build a native library"
        )
    })
}

/// Explains the error of a component that tried to sleep. Those clock functions are named `subscribe-…`.
pub(super) fn with_clock_hint(reason: String) -> Reason {
    if reason.contains("wasi:clocks/") && reason.contains("subscribe-") {
        reason!("{reason}; components cannot sleep")
    } else {
        reason.into()
    }
}

/// Explains why a component's exports do not match the contract.
pub(super) fn wrong_world(component: &Component) -> String {
    let ty = component.component_type();
    let exports: Vec<&str> = ty.exports(component.engine()).map(|(name, _)| name).collect();
    let is_contract = |name: &&&str| name.starts_with("weir:extension/");
    if let Some(other) = exports.iter().filter(is_contract).find(|name| !name.contains("@1.")) {
        let version = other.split_once('@').map_or("(none)", |(_, version)| version);
        let (version, other) = (truncate_reason(version), truncate_reason(other));
        return format!(
            "the component was built for contract version {version}, but this host supports 1.x: it \
             exports {other}"
        );
    }
    let found = match &exports[..] {
        [] => "nothing".to_owned(),
        names => truncate_reason(&names.join(", ")),
    };
    format!(
        "the component implements a different WIT world: it exports {found}; expected {META} and \
             {FILTER} or {LISTER} or {TRANSFORM}, with all their functions"
    )
}
