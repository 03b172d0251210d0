//! Reads a manifest and the artifacts and tables that follow it. Unknown fields are errors, because pruning would remove what a
//! misspelled one lists.

use std::fmt::Display;

use axum::body::{Body, Bytes, to_bytes};
use axum::http::{HeaderMap, StatusCode, header};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::sync::SemaphorePermit;
use weir_commit::ChosenLister;
use weir_filter::Binding;
use weir_model::MANIFEST_BYTES_HEADER;
use weir_registry::Upload;
use weir_types::ClassName;

use super::Options;
use super::tables::{TableItem, WantedTable};
use crate::MAX_UPLOADS;
use crate::http::access::Access;
use crate::http::errors::{ApiError, ApiResult};
use crate::http::extractors::from_json;
use crate::weir::bindings::BindingRequest;
use crate::weir::extensions::blocking;

/// Maximum number of problems in one response.
const MAX_PROBLEMS: usize = 20;

/// A manifest can be this many times as large as other requests, because it holds all bindings.
const MANIFEST_BODY_FACTOR: u64 = 16;

/// What is wrong with a manifest. Each line starts with the item that it is about.
#[derive(Default)]
pub(super) struct Problems(Vec<String>);

impl Problems {
    pub(super) fn add(&mut self, item: &str, reason: impl Display) {
        if !self.is_full() {
            self.0.push(format!("{item}: {reason}").replace('\n', " "));
        }
    }

    pub(super) fn is_full(&self) -> bool {
        self.0.len() >= MAX_PROBLEMS
    }

    pub(super) fn check(&self) -> ApiResult<()> {
        if self.0.is_empty() { Ok(()) } else { Err(ApiError::invalid(self.0.join("\n"))) }
    }
}

/// The items of a manifest, in its order.
#[derive(Clone)]
pub(super) struct Wanted {
    pub(super) classes: Vec<WantedClass>,
    pub(super) tables: Vec<WantedTable>,
    pub(super) bindings: Vec<Binding>,
    pub(super) lister: Option<ChosenLister>,
}

#[derive(Clone)]
pub(super) struct WantedClass {
    pub(super) class: ClassName,
    pub(super) sha256: Option<String>,
    pub(super) upload: Option<Upload>,
    pub(super) config: Option<Value>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Document {
    extensions: Vec<Value>,
    tables: Vec<Value>,
    bindings: Vec<Value>,
    lister: Option<Value>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ExtensionItem {
    class: ClassName,
    sha256: Option<String>,
    size: Option<usize>,
    signature: Option<String>,
    config: Option<Value>,
}

/// Hold the permit while the artifacts are in memory.
pub(super) async fn read<'a>(
    access: &'a Access,
    options: &Options,
    headers: &HeaderMap,
    body: Body,
) -> ApiResult<(Wanted, SemaphorePermit<'a>)> {
    let (json, mut artifacts, permit) = read_body(access, headers, body).await?;
    access.peer.activity.enter("validating the manifest");
    let document: Document = from_json(&json, "a manifest with extensions, tables, bindings and a lister")?;
    let (mut problems, mut classes, mut bindings) = (Problems::default(), Vec::new(), Vec::new());
    for (i, item) in document.extensions.into_iter().enumerate() {
        let class = parse(item).and_then(|item| wanted_class(item, &mut artifacts, access, options));
        classes.extend(class.map_err(|reason| problems.add(&format!("extensions[{i}]"), reason)));
    }
    let (caller, options) = (access.clone(), options.clone());
    let read_tables = blocking(&access.admin, move |_| {
        // Compressed files can expand far beyond the body. A table may be twice as large as its file.
        let mut room = caller.admin.options.max_artifact_size.0.saturating_mul(2 * MAX_UPLOADS as u64);
        let read = |item| {
            parse(item).and_then(|item: TableItem| item.read(&mut artifacts, &mut room, &caller, &options))
        };
        (Vec::from_iter(document.tables.into_iter().map(read)), artifacts)
    });
    let ((results, artifacts), mut tables) = (read_tables.await?, Vec::new());
    for (i, table) in results.into_iter().enumerate() {
        tables.extend(table.map_err(|reason| problems.add(&format!("tables[{i}]"), reason)));
    }
    for (i, item) in document.bindings.into_iter().enumerate() {
        let binding =
            parse(item).and_then(|item: BindingRequest| item.into_binding().map_err(|error| error.reason));
        bindings.extend(binding.map_err(|reason| problems.add(&format!("bindings[{i}]"), reason)));
    }
    let lister =
        document.lister.and_then(|item| parse(item).map_err(|reason| problems.add("lister", reason)).ok());
    problems.check()?;
    if !artifacts.is_empty() {
        return Err(ApiError::bad_request(format!(
            "the body has {} bytes after the last artifact",
            artifacts.len()
        )));
    }
    Ok((Wanted { classes, tables, bindings, lister }, permit))
}

fn parse<T: DeserializeOwned>(item: Value) -> Result<T, String> {
    serde_json::from_value(item).map_err(|error| error.to_string())
}

fn wanted_class(
    item: ExtensionItem,
    artifacts: &mut Bytes,
    access: &Access,
    options: &Options,
) -> Result<WantedClass, String> {
    let ExtensionItem { class, sha256, size, signature, config } = item;
    let upload = match size {
        None => None,
        Some(_) if sha256.is_none() => return Err("an artifact needs its sha256".to_owned()),
        Some(size) if size > artifacts.len() => {
            return Err(format!("the body ends before the {size} bytes of its artifact"));
        }
        Some(size) => Some(Upload {
            bytes: artifacts.split_to(size),
            crc32: None,
            sha256: sha256.clone(),
            signature,
            config: None,
            force: options.force,
            from: format!("a manifest from {}", access.peer),
        }),
    };
    Ok(WantedClass { class, sha256, upload, config })
}

/// Returns the manifest and what follows it. The request counts as so many uploads as its size needs.
async fn read_body<'a>(
    access: &'a Access,
    headers: &HeaderMap,
    body: Body,
) -> ApiResult<(Bytes, Bytes, SemaphorePermit<'a>)> {
    let number = |name: &str| {
        let parsed =
            headers.get(name).map(|value| value.to_str().ok().and_then(|text| text.parse::<u64>().ok()));
        parsed
            .map(|number| {
                number.ok_or_else(|| ApiError::bad_request(format!("{name} is not a number of bytes")))
            })
            .transpose()
    };
    let (json_len, body_len) = (number(MANIFEST_BYTES_HEADER)?, number(header::CONTENT_LENGTH.as_str())?);
    let (max_body, max_artifact) =
        (access.admin.options.limits.admin_body.0, access.admin.options.max_artifact_size.0);
    let max_json = max_body.saturating_mul(MANIFEST_BODY_FACTOR);
    if let Some(len) = json_len.or(body_len).filter(|len| *len > max_json) {
        return Err(ApiError::too_large(
            "the manifest",
            len,
            max_json,
            &format!("{MANIFEST_BODY_FACTOR} times limits.admin-body"),
        ));
    }
    let max_uploads = MAX_UPLOADS as u64;
    let uploads = json_len.map_or(0, |json| {
        body_len.map_or(max_uploads, |len| len.saturating_sub(json).div_ceil(max_artifact))
    });
    if uploads > max_uploads {
        let reason = format!(
            "the new artifacts and the tables together are larger than {MAX_UPLOADS} times plugins.max-artifact-size; register some of them first"
        );
        return Err(ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, reason));
    }
    if uploads > 0 {
        access.admit_upload()?;
    }
    // A large manifest needs as much memory as an upload.
    let permits = uploads.max(u64::from(json_len.or(body_len).is_none_or(|len| len > max_body)));
    let permit = access.admin.permits.uploads.acquire_many(u32::try_from(permits).unwrap_or(u32::MAX)).await;
    let permit = permit.map_err(|_never_closed| ApiError::unavailable())?;
    let limit = usize::try_from(max_json.saturating_add(uploads * max_artifact)).unwrap_or(usize::MAX);
    let mut bytes = to_bytes(body, limit)
        .await
        .map_err(|error| ApiError::bad_request(format!("cannot read the manifest: {error}")))?;
    let json_len =
        json_len.map_or(Some(bytes.len()), |len| usize::try_from(len).ok().filter(|len| *len <= bytes.len()));
    let json_len = json_len
        .ok_or_else(|| ApiError::bad_request(format!("the body is shorter than {MANIFEST_BYTES_HEADER}")))?;
    Ok((bytes.split_to(json_len), bytes, permit))
}
