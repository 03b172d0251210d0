//! Extensions: what there is, registering, removing, configuring.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use axum::Json;
use axum::body::{Body, Bytes, to_bytes};
use axum::extract::{ConnectInfo, State};
use axum::http::{HeaderMap, StatusCode, header};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::sync::SemaphorePermit;
use tracing::debug;
use weir_extension::{
    ClassName, ExtensionInfo, Extensions, RefusedFile, Registered, RolledBack, Scope, Source,
};

use super::api::{Api, get, post};
use super::carried::Carried;
use super::errors::Refusal;
use super::names::{Class, Params, Sent, from_json};
use super::no_body::NoBody;
use super::{Admin, Shared};

pub(super) fn routes() -> Api {
    let one = get(show, "One extension")
        .query(&["scope"])
        .put(register, "Register a component, as its class or as a candidate beside what is in force")
        .query(&["force", "shadow"])
        .body("the component")
        .delete(remove, "Remove an extension, its candidate, or what a RocketMQ group registered")
        .query(&["force", "shadow", "scope"]);
    let config = get(config, "The configuration of a class")
        .put(set_config, "Configure a class: in force at once")
        .body("JSON, as the class declares it")
        .delete(clear_config, "Take the configuration of a class back");
    Api::new()
        .route("/extensions", get(list, "All extensions"))
        .route("/extensions/{class}", one)
        .route("/extensions/{class}/config", config)
        .route(
            "/extensions/{class}/rollback",
            post(rollback, "Go back to the version before").query(&["force"]),
        )
        .route("/refused", get(refused, "Files of the drop folder that are not in force, and why"))
        .route("/missing", get(missing, "Classes that something names, and that are not registered"))
}

async fn list(State(admin): Shared) -> Json<Vec<ExtensionInfo>> {
    Json(admin.extensions.list())
}

/// Files of the drop folder that are not in force, and why.
async fn refused(State(admin): Shared) -> Result<Json<Vec<RefusedFile>>, Refusal> {
    blocking(&admin, Extensions::refused).await.map(Json)
}

/// A class that something counts on, and that nothing is registered as.
#[derive(Serialize)]
struct Missing {
    class: ClassName,
    reason: String,
}

/// The classes that `listing.class` and bindings name, and that are not registered: what comes of that.
async fn missing(State(admin): Shared) -> Json<Vec<Missing>> {
    let mut missing = Vec::new();
    let lister = &admin.config.listing.class;
    if admin.extensions.info(lister).is_none() {
        let reason = "listing.class names it: no topic can be listed until it is registered".to_owned();
        missing.push(Missing { class: lister.clone(), reason });
    }
    let mut bindings: BTreeMap<ClassName, usize> = BTreeMap::new();
    for binding in admin.bindings.list() {
        let classes: BTreeSet<ClassName> = binding.filters.into_iter().map(|filter| filter.class).collect();
        classes.into_iter().for_each(|class| *bindings.entry(class).or_default() += 1);
    }
    bindings.retain(|class, _| admin.extensions.info(class).is_none());
    missing.extend(bindings.into_iter().map(|(class, n)| {
        let name = if n == 1 { "1 binding names it".to_owned() } else { format!("{n} bindings name it") };
        let reason = format!(
            "{name}: unless the policy is to deliver, their subscriptions wait until it is registered"
        );
        Missing { class, reason }
    }));
    Json(missing)
}

/// `?scope=TOPIC@GROUP` of a call: what a RocketMQ group registered for itself is meant, not what is installed.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Of {
    scope: Option<String>,
}

async fn show(
    State(admin): Shared,
    Class(class): Class,
    Params(Of { scope }): Params<Of>,
) -> Result<Json<ExtensionInfo>, Refusal> {
    let info = match &scope {
        None => admin.extensions.info(&class),
        Some(_) => {
            admin.extensions.list().into_iter().find(|info| info.class == class && info.scope == scope)
        }
    };
    match info {
        Some(info) => Ok(Json(info)),
        None => Err(Refusal::not_found(format!("{class} is not registered"))),
    }
}

/// `?force=true` of a call.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Force {
    #[serde(default)]
    pub(super) force: bool,
}

/// `?force=true` and `?shadow=true` of a call.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Which {
    #[serde(default)]
    force: bool,
    /// The candidate is meant, not the version in force.
    #[serde(default)]
    shadow: bool,
}

/// What is to be removed.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Removed {
    #[serde(default)]
    force: bool,
    #[serde(default)]
    shadow: bool,
    scope: Option<String>,
}

/// An artifact as it was sent, with what its headers say of it.
pub(super) struct Received<'a> {
    pub(super) bytes: Bytes,
    pub(super) crc32: Option<u32>,
    pub(super) sha256: Option<String>,
    pub(super) config: Option<Value>,
    /// One of few, for as long as it is held.
    pub(super) _place: SemaphorePermit<'a>,
}

/// Body: a component. 201 if the class is new, 200 if it replaces a version or nothing has changed. The header
/// `X-Weir-Config`, a configuration in JSON, comes into force with it, or neither does; one that is too long for
/// a header stands in front of the component, and `X-Weir-Config-Bytes` says how long it is. With `?force=true`
/// also what was taken back before. With `?shadow=true` it becomes the candidate of the class, which judges beside
/// what is in force: 201 if there was none, 200 if it replaces one.
///
/// Too large a body is refused from the length that it announces, before any of it is taken in. What is sent of it
/// all the same is thrown away, so that the refusal reaches the sender: see `linger.rs`.
async fn register(
    State(admin): Shared,
    Class(class): Class,
    ConnectInfo(peer): ConnectInfo<SocketAddr>,
    Params(Which { force, shadow }): Params<Which>,
    headers: HeaderMap,
    body: Body,
) -> Result<(StatusCode, Json<Registered>), Refusal> {
    if force && shadow {
        return Err(Refusal::bad_request(
            "force does not apply to a candidate; use it when the candidate is promoted",
        ));
    }
    let Received { bytes, crc32, sha256, config, _place } = received(&admin, &headers, body).await?;
    let from = format!("PUT from {peer}");
    let source = Source::Upload { class, bytes, crc32, sha256, config, force, from };
    let registered = blocking(&admin, move |extensions| match shadow {
        false => extensions.register(source),
        true => extensions.put_candidate(source),
    });
    let registered = registered.await??;
    // The door has told what is news.
    debug!(class = %registered.class, crc32 = registered.crc32, %peer, candidate = registered.candidate,
        unchanged = registered.unchanged, configured = registered.configured, "registered by REST");
    let status = match registered.unchanged || registered.replaced {
        true => StatusCode::OK,
        false => StatusCode::CREATED,
    };
    Ok((status, Json(registered)))
}

/// Reads an artifact and what its headers say of it.
///
/// Too large a body is refused from the length that it announces, before any of it is read.
pub(super) async fn received<'a>(
    admin: &'a Admin,
    headers: &HeaderMap,
    body: Body,
) -> Result<Received<'a>, Refusal> {
    let limit = admin.config.plugins.max_artifact_size;
    let announced =
        text(headers, header::CONTENT_LENGTH.as_str())?.and_then(|length| length.parse::<u64>().ok());
    let carried = Carried::of(headers, admin.config.limits.admin_body.0)?;
    let artifact = announced.map(|announced| announced.saturating_sub(carried.in_front()));
    if let Some(announced) = artifact.filter(|announced| *announced > limit.0) {
        return Err(Refusal::too_large("the artifact", announced, limit.0, "plugins.max-artifact-size"));
    }
    let crc32 = match text(headers, "x-weir-crc32")? {
        None => None,
        Some(hex) => Some(u32::from_str_radix(hex, 16).map_err(|error| {
            Refusal::bad_request(format!("X-Weir-Crc32 is {hex:?}, expected up to 8 hex digits: {error}"))
        })?),
    };
    let sha256 = text(headers, "x-weir-sha256")?.map(str::to_ascii_lowercase);
    let _place = admin.uploads.acquire().await.map_err(|_never_closed| Refusal::unavailable())?;
    let most = usize::try_from(limit.0.saturating_add(carried.in_front())).unwrap_or(usize::MAX);
    let mut bytes = to_bytes(body, most).await.map_err(|error| match announced {
        // Nobody announced a length, and reading went on to the limit.
        None => Refusal::new(
            StatusCode::PAYLOAD_TOO_LARGE,
            format!("the artifact could not be read, or has more than {limit} (plugins.max-artifact-size): {error}"),
        ),
        Some(_) => Refusal::bad_request(format!("the artifact could not be read: {error}")),
    })?;
    let config = carried.take(&mut bytes)?;
    if bytes.is_empty() && (config.is_some() || crc32.is_some() || sha256.is_some()) {
        let reason =
            "X-Weir-Config, X-Weir-Crc32 and X-Weir-Sha256 describe a component, but the body has none";
        return Err(Refusal::bad_request(reason));
    }
    Ok(Received { bytes, crc32, sha256, config, _place })
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Back {
    #[serde(default)]
    force: bool,
}

/// Back to the version before. 409 if none is kept. With `?force=true` also if it does not take what a binding brings.
async fn rollback(
    State(admin): Shared,
    Class(class): Class,
    Params(Back { force }): Params<Back>,
    ConnectInfo(peer): ConnectInfo<SocketAddr>,
    _: NoBody,
) -> Result<Json<RolledBack>, Refusal> {
    let by = format!("POST from {peer}");
    let rolled_back = blocking(&admin, move |extensions| extensions.rollback(&class, &by, force)).await??;
    Ok(Json(rolled_back))
}

/// With `?shadow=true` only the candidate of the class; with `?scope=TOPIC@GROUP` what that group registered.
async fn remove(
    State(admin): Shared,
    Class(class): Class,
    Params(Removed { force, shadow, scope }): Params<Removed>,
    _: NoBody,
) -> Result<StatusCode, Refusal> {
    if shadow && scope.is_some() {
        return Err(Refusal::bad_request(
            "shadow and scope exclude each other: a RocketMQ group has no candidate",
        ));
    }
    let removed = blocking(&admin, move |extensions| match scope {
        Some(group) => extensions.remove_from_group(&Scope::Group(group), &class),
        None if shadow => extensions.remove_candidate(&class),
        None => extensions.remove(&class, force),
    });
    removed.await??;
    Ok(StatusCode::NO_CONTENT)
}

/// The configuration that is set for the class.
async fn config(State(admin): Shared, Class(class): Class) -> Result<Json<Value>, Refusal> {
    match admin.extensions.config(&class) {
        Some(set) => Ok(Json(set.config)),
        None => Err(Refusal::not_found(format!("no configuration is set for {class}"))),
    }
}

async fn set_config(
    State(admin): Shared,
    Class(class): Class,
    Sent(body): Sent,
) -> Result<StatusCode, Refusal> {
    let config: Value = from_json(&body, "a configuration in JSON")?;
    blocking(&admin, move |extensions| extensions.set_config(&class, config)).await??;
    Ok(StatusCode::NO_CONTENT)
}

async fn clear_config(State(admin): Shared, Class(class): Class, _: NoBody) -> Result<StatusCode, Refusal> {
    blocking(&admin, move |extensions| extensions.clear_config(&class)).await??;
    Ok(StatusCode::NO_CONTENT)
}

/// Runs what compiles, opens, writes or asks the disk on a thread that may wait.
pub(super) async fn blocking<T: Send + 'static>(
    admin: &Admin,
    work: impl FnOnce(&Extensions) -> T + Send + 'static,
) -> Result<T, Refusal> {
    let extensions = Arc::clone(&admin.extensions);
    let done = tokio::task::spawn_blocking(move || work(&extensions)).await;
    done.map_err(|error| Refusal::new(StatusCode::INTERNAL_SERVER_ERROR, format!("it was given up: {error}")))
}

fn text<'h>(headers: &'h HeaderMap, name: &str) -> Result<Option<&'h str>, Refusal> {
    match headers.get(name).map(|value| value.to_str()) {
        None => Ok(None),
        Some(Ok(text)) => Ok(Some(text.trim())),
        Some(Err(_)) => Err(Refusal::bad_request(format!("the header {name} is not text"))),
    }
}
