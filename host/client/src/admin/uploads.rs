//! Calls of weir's own API that send components or files.

use bytes::Bytes;
use serde_json::Value;
use weir_model::route::{Json, Route, Wasm};
use weir_model::routes::{PutTable, ReplayMessages};
use weir_model::{MANIFEST_BYTES_HEADER, Manifest, Plan, Registered, ReplayEvent, TableChange};

use super::{Admin, AdminError, Call, Lines};

/// Maximum length of a configuration that is sent in a header; some proxies reject longer headers. A longer
/// configuration precedes the component in the body.
const MAX_CONFIG_HEADER: usize = 4 << 10;

/// A component to upload.
#[derive(Clone, Debug, Default)]
pub struct Upload {
    /// The content of its file.
    pub component: Bytes,
    /// The content of the file that `cosign sign-blob --bundle` writes.
    pub signature: Option<String>,
    /// A configuration that is activated atomically with it.
    pub config: Option<Value>,
}

impl Admin {
    /// Registers a component with `RegisterExtension` or `UploadExtension`, and returns once it runs.
    ///
    /// # Errors
    /// 409, 413, 415 or 422 if the component is rejected; the active version then stays. See [`AdminError`].
    pub async fn register(
        &self,
        route: impl Route<Body = Wasm, Response = Registered>,
        upload: Upload,
    ) -> Result<Registered, AdminError> {
        self.fetch_json(self.request_for(&route).upload(upload)).await
    }

    /// Starts a replay with an upload, or else with the class's candidate. Dropping the stream cancels it.
    ///
    /// # Errors
    /// 503 if too many replays are running. See [`AdminError`].
    pub async fn replay(
        &self,
        route: ReplayMessages,
        upload: Option<Upload>,
    ) -> Result<Lines<ReplayEvent>, AdminError> {
        self.lines(self.request_for(&route).upload(upload.unwrap_or_default())).await
    }

    /// Creates, replaces or renews a table, and returns once every known instance has it.
    ///
    /// # Errors
    /// 422 if the file is invalid, and 409 if it looks like a failed export; the table is then unchanged. See [`AdminError`].
    pub async fn put_table(&self, route: PutTable, file: Bytes) -> Result<TableChange, AdminError> {
        self.fetch_json(Call { body: Some(file), ..self.request_for(&route) }).await
    }

    /// Sends a manifest to `DiffManifest` or `ApplyManifest`. `files` are the artifacts whose `size` it gives, followed by
    /// the files of such tables.
    ///
    /// # Errors
    /// 422 if it is invalid. Each of the error's problems then names an item, such as `bindings[2]`.
    pub async fn send_manifest(
        &self,
        route: impl Route<Body = Json<Manifest>, Response = Plan>,
        manifest: &Manifest,
        files: &[Bytes],
    ) -> Result<Plan, AdminError> {
        let mut call = self.request_for(&route).json(manifest);
        if let Some(json) = call.body.take_if(|_| !files.is_empty()) {
            call.headers = vec![(MANIFEST_BYTES_HEADER, json.len().to_string())];
            call.body = Some([&[json], files].concat().concat().into());
        }
        self.fetch_json(call).await
    }
}

impl Call {
    /// Sets a component as the body, after its signature. The configuration goes in a header, or precedes both if it is too
    /// long for one.
    fn upload(mut self, Upload { component, signature, config }: Upload) -> Self {
        let mut body = Vec::new();
        if let Some(config) = config {
            let header = ascii_json(&config);
            if header.len() > MAX_CONFIG_HEADER {
                body = config.to_string().into_bytes();
                self.headers.push(("X-Weir-Config-Bytes", body.len().to_string()));
            } else {
                self.headers.push(("X-Weir-Config", header));
            }
        }
        if let Some(signature) = signature {
            self.headers.push(("X-Weir-Signature-Bytes", signature.len().to_string()));
            body.extend_from_slice(signature.as_bytes());
        }
        body.extend_from_slice(&component);
        self.headers.push(("Content-Type", "application/wasm".to_owned()));
        Self { body: Some(body.into()), ..self }
    }
}

/// Serializes JSON as ASCII for use in a header. Non-ASCII characters occur only in strings, where they can
/// be escaped.
fn ascii_json(json: &Value) -> String {
    let mut text = String::new();
    for c in json.to_string().chars() {
        if c.is_ascii() && c != '\x7f' {
            text.push(c);
        } else {
            for unit in c.encode_utf16(&mut [0; 2]) {
                text.push_str(&format!("\\u{unit:04x}"));
            }
        }
    }
    text
}
