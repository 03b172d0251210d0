//! Admin calls for weir's own API: extensions, bindings and readiness.

use bytes::Bytes;
use reqwest::Method;
use serde_json::Value;

use super::json_lines::Lines;
use super::model::{
    Binding, Extension, GatewayInit, GatewayStatus, LogLine, MissingClass, RefusedFile, Registered,
    RocketmqTopic, RolledBack,
};
use super::pulsar::namespace;
use super::{Admin, AdminError, Call};

/// Maximum length of a configuration that is sent in a header; some proxies reject longer headers. A longer
/// configuration precedes the component in the body.
const MAX_CONFIG_HEADER: usize = 4 << 10;

/// The path of the extensions endpoint.
pub(super) const EXTENSIONS: [&str; 3] = ["weir", "v1", "extensions"];

/// Options of [`Admin::upload`].
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct UploadOptions {
    /// Registers the component for this tenant only, as `CLASS@TENANT`.
    pub tenant: Option<String>,
    /// The content of the file that `cosign sign-blob --bundle` writes.
    pub signature: Option<String>,
    /// A configuration that is activated atomically with the component.
    pub config: Option<Value>,
    /// Activates the component without a trial, even if it was rolled back.
    pub force: bool,
    /// Registers the component as a candidate.
    pub shadow: bool,
}

impl Admin {
    /// Checks that the server is ready to serve requests.
    ///
    /// # Errors
    /// 503 if it is not ready. See [`AdminError`].
    pub async fn ready(&self) -> Result<(), AdminError> {
        self.execute(self.call(Method::GET, &["weir", "v1", "ready"], &[])).await
    }

    /// Lists all extensions.
    ///
    /// # Errors
    /// See [`AdminError`].
    pub async fn extensions(&self) -> Result<Vec<Extension>, AdminError> {
        self.fetch_json(self.call(Method::GET, &EXTENSIONS, &[])).await
    }

    /// Returns the extension with this class name.
    ///
    /// # Errors
    /// 404 if the class is not registered. See [`AdminError`].
    pub async fn extension(&self, class: &str) -> Result<Extension, AdminError> {
        self.fetch_json(self.call(Method::GET, &extension(class), &[])).await
    }

    /// Returns an extension that a RocketMQ consumer group registered for its own use. `scope` is
    /// `topic@group`.
    ///
    /// # Errors
    /// 404 if the group has not registered the class. See [`AdminError`].
    pub async fn extension_of_group(&self, class: &str, scope: &str) -> Result<Extension, AdminError> {
        self.fetch_json(self.call(Method::GET, &extension(class), &[("scope", scope)])).await
    }

    /// Lists all topics of a namespace, including non-persistent ones, bypassing the server's lister. Each
    /// partition is listed separately.
    ///
    /// # Errors
    /// 404 if the namespace does not exist or the server is not weir. See [`AdminError`].
    pub async fn all_topics(&self, name: &str) -> Result<Vec<String>, AdminError> {
        let (tenant, local) = namespace(name)?;
        self.fetch_json(self.call(Method::GET, &["weir", "v1", "topics", tenant, local], &[])).await
    }

    /// Returns all RocketMQ topics, or only `topic`, with their queues and consumer groups.
    ///
    /// # Errors
    /// 404 if the topic does not exist. See [`AdminError`].
    pub async fn rocketmq_topics(&self, topic: Option<&str>) -> Result<Vec<RocketmqTopic>, AdminError> {
        let query: Vec<_> = topic.map(|topic| ("topic", topic)).into_iter().collect();
        self.fetch_json(self.call(Method::GET, &["weir", "v1", "rocketmq", "topics"], &query)).await
    }

    /// Returns the gateway's brokers, connections, filtered subscriptions and instances, and what needs attention.
    ///
    /// # Errors
    /// 404 if the server is not a gateway. See [`AdminError`].
    pub async fn gateway_status(&self) -> Result<GatewayStatus, AdminError> {
        self.fetch_json(self.call(Method::GET, &["weir", "v1", "gateway"], &[])).await
    }

    /// Lets a server whose data directory was restored or moved delete the objects that were offloaded before.
    ///
    /// # Errors
    /// Fails if the server does not offload. See [`AdminError`].
    pub async fn claim_objects(&self) -> Result<(), AdminError> {
        self.execute(self.call(Method::POST, &["weir", "v1", "objects", "claim"], &[])).await
    }

    /// Creates the shared state in the server's `gateway.state`, unless it exists.
    ///
    /// # Errors
    /// 500 if the store fails, or has lost a state that a running instance has. See [`AdminError`].
    pub async fn init_gateway_state(&self) -> Result<GatewayInit, AdminError> {
        self.fetch_json(self.call(Method::POST, &["weir", "v1", "gateway", "init"], &[])).await
    }

    /// Removes an instance that has stopped without a shutdown from the gateway's status.
    ///
    /// # Errors
    /// 404 if no other instance has this name. See [`AdminError`].
    pub async fn forget_gateway_instance(&self, name: &str) -> Result<(), AdminError> {
        self.execute(self.call(
            Method::DELETE,
            &["weir", "v1", "gateway", "instances"],
            &[("instance", name)],
        ))
        .await
    }

    /// Lists the files in the plugin directory that are not active, each with the reason.
    ///
    /// # Errors
    /// See [`AdminError`].
    pub async fn rejected_files(&self) -> Result<Vec<RefusedFile>, AdminError> {
        self.fetch_json(self.call(Method::GET, &["weir", "v1", "refused"], &[])).await
    }

    /// Lists the classes that the listing configuration or a binding references but that are not registered.
    ///
    /// # Errors
    /// See [`AdminError`].
    pub async fn missing_classes(&self) -> Result<Vec<MissingClass>, AdminError> {
        self.fetch_json(self.call(Method::GET, &["weir", "v1", "missing"], &[])).await
    }

    /// Registers a component and, atomically with it, an optional configuration. With `force`, the server
    /// also accepts an artifact that was rolled back earlier. Returns once the component is active.
    ///
    /// `signature` is the content of the file that `cosign sign-blob --bundle` writes. The server stores it with the version.
    ///
    /// # Errors
    /// 401 if a token is required. 409, 413, 415 or 422 if the component is rejected; the active version then
    /// stays unchanged. That includes a component that none of the server's trusted keys has signed. See [`AdminError`].
    pub async fn register(
        &self,
        class: &str,
        artifact: Bytes,
        signature: Option<&str>,
        config: Option<&Value>,
        force: bool,
    ) -> Result<Registered, AdminError> {
        let call = self.call(Method::PUT, &extension(class), force_query(force));
        self.fetch_json(self::artifact(call, artifact, signature, config)).await
    }

    /// Registers a component under the class that it declares, which the server determines.
    ///
    /// # Errors
    /// Same as [`register`](Self::register).
    pub async fn upload(&self, artifact: Bytes, options: &UploadOptions) -> Result<Registered, AdminError> {
        let UploadOptions { tenant, signature, config, force, shadow } = options;
        let mut query = force_query(*force).to_vec();
        query.extend(shadow.then_some(("shadow", "true")));
        query.extend(tenant.as_deref().map(|tenant| ("tenant", tenant)));
        let call = self.call(Method::POST, &EXTENSIONS, &query);
        self.fetch_json(self::artifact(call, artifact, signature.as_deref(), config.as_ref())).await
    }

    /// Removes an extension. With `force`, removes it even if bindings use it.
    ///
    /// # Errors
    /// 404 if the class is not registered. 409 if bindings use it. See [`AdminError`].
    pub async fn remove_extension(&self, class: &str, force: bool) -> Result<(), AdminError> {
        self.execute(self.call(Method::DELETE, &extension(class), force_query(force))).await
    }

    /// Removes an extension that a RocketMQ consumer group registered for its own use. `scope` is
    /// `topic@group`.
    ///
    /// # Errors
    /// 404 if the group has not registered the class. See [`AdminError`].
    pub async fn remove_from_group(&self, class: &str, scope: &str) -> Result<(), AdminError> {
        self.execute(self.call(Method::DELETE, &extension(class), &[("scope", scope)])).await
    }

    /// Accepts the version or configuration that a failed trial has restored, and so resumes the subscriptions that the
    /// rollback has paused.
    ///
    /// # Errors
    /// 404 if the class is not registered. 409 if no rollback waits for that. See [`AdminError`].
    pub async fn accept_rollback(&self, class: &str) -> Result<RolledBack, AdminError> {
        let [a, b, c] = EXTENSIONS;
        self.fetch_json(self.call(Method::POST, &[a, b, c, class, "rollback"], &[("accept", "true")])).await
    }

    /// Lets the server call a native library again that has crashed it.
    ///
    /// # Errors
    /// 404 if the class is not registered. 409 if it is not marked as failed. See [`AdminError`].
    pub async fn activate_extension(&self, class: &str) -> Result<(), AdminError> {
        let [a, b, c] = EXTENSIONS;
        self.execute(self.call(Method::POST, &[a, b, c, class, "activate"], &[])).await
    }

    /// Returns the last `n` lines of a class's log. With `follow`, the stream continues with new lines until
    /// the server ends it.
    ///
    /// # Errors
    /// 404 if the class is not registered. 503 if too many clients are already following logs. See
    /// [`AdminError`].
    pub async fn extension_logs(
        &self,
        class: &str,
        n: usize,
        follow: bool,
    ) -> Result<Lines<LogLine>, AdminError> {
        let [a, b, c, class] = extension(class);
        let (n, follow) = (n.to_string(), follow.to_string());
        self.lines(self.call(Method::GET, &[a, b, c, class, "logs"], &[("lines", &n), ("follow", &follow)]))
            .await
    }

    /// Like [`extension_logs`](Self::extension_logs), for what the class's candidates, replays and dry runs have logged.
    ///
    /// # Errors
    /// Same as `extension_logs`.
    pub async fn candidate_logs(
        &self,
        class: &str,
        n: usize,
        follow: bool,
    ) -> Result<Lines<LogLine>, AdminError> {
        let [a, b, c, class] = extension(class);
        let (n, follow) = (n.to_string(), follow.to_string());
        let query = [("lines", n.as_str()), ("follow", follow.as_str()), ("shadow", "true")];
        self.lines(self.call(Method::GET, &[a, b, c, class, "logs"], &query)).await
    }

    /// Returns the configuration of a class.
    ///
    /// # Errors
    /// 404 if the class is not registered. See [`AdminError`].
    pub async fn extension_config(&self, class: &str) -> Result<Value, AdminError> {
        self.fetch_json(self.call(Method::GET, &config(class), &[])).await
    }

    /// Sets the configuration of a class.
    ///
    /// # Errors
    /// 409 if the server's configuration file sets it. 422 if the extension rejects it. See [`AdminError`].
    pub async fn set_extension_config(&self, class: &str, value: &Value) -> Result<(), AdminError> {
        self.execute(self.call(Method::PUT, &config(class), &[]).json(value)).await
    }

    /// Removes the configuration of a class.
    ///
    /// # Errors
    /// 409 if the server's configuration file sets it. See [`AdminError`].
    pub async fn remove_extension_config(&self, class: &str) -> Result<(), AdminError> {
        self.execute(self.call(Method::DELETE, &config(class), &[])).await
    }

    /// Lists all bindings.
    ///
    /// # Errors
    /// See [`AdminError`].
    pub async fn bindings(&self) -> Result<Vec<Binding>, AdminError> {
        self.fetch_json(self.call(Method::GET, &["weir", "v1", "bindings"], &[])).await
    }

    /// Removes the binding that has the same topic, pattern or group and the same subscription as `binding`, or the
    /// required binding of the same name. Without `allow_rejects`, that is refused if it makes a filter reject recent messages.
    ///
    /// # Errors
    /// 404 if there is no such binding. 409 if the server's configuration file defines it. See
    /// [`AdminError`].
    pub async fn remove_binding(&self, binding: &Binding, allow_rejects: bool) -> Result<(), AdminError> {
        let mut query = selector(binding);
        query.extend(allow_rejects.then_some(("allow-rejects", "true")));
        self.execute(self.call(Method::DELETE, &["weir", "v1", "bindings"], &query)).await
    }
}

/// Returns the query that identifies a binding.
pub(super) fn selector(binding: &Binding) -> Vec<(&str, &str)> {
    if let Some(name) = &binding.required {
        return vec![("required", name)];
    }
    let named = [
        ("topic", &binding.topic),
        ("pattern", &binding.pattern),
        ("group", &binding.group),
        ("subscription", &binding.subscription),
    ];
    named.into_iter().filter_map(|(name, value)| Some((name, value.as_deref()?))).collect()
}

/// Sets a component as the request body, after its signature. The configuration goes in a header, or precedes both
/// if it is too long for one.
pub(super) fn artifact(
    mut call: Call,
    mut artifact: Bytes,
    signature: Option<&str>,
    config: Option<&Value>,
) -> Call {
    if let Some(signature) = signature {
        call.headers.push(("X-Weir-Signature-Bytes", signature.len().to_string()));
        artifact = [signature.as_bytes(), &artifact].concat().into();
    }
    call.headers.push(("Content-Type", "application/wasm".to_owned()));
    let in_header = config.map(ascii_json);
    call.body = Some(match (config, in_header) {
        (Some(config), Some(header)) if header.len() > MAX_CONFIG_HEADER => {
            let config = config.to_string();
            call.headers.push(("X-Weir-Config-Bytes", config.len().to_string()));
            [config.as_bytes(), &artifact].concat().into()
        }
        (_, Some(header)) => {
            call.headers.push(("X-Weir-Config", header));
            artifact
        }
        (_, None) => artifact,
    });
    call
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

pub(super) fn force_query(force: bool) -> &'static [(&'static str, &'static str)] {
    if force { &[("force", "true")] } else { &[] }
}

pub(super) fn extension(class: &str) -> [&str; 4] {
    let [a, b, c] = EXTENSIONS;
    [a, b, c, class]
}

fn config(class: &str) -> [&str; 5] {
    let [a, b, c] = EXTENSIONS;
    [a, b, c, class, "config"]
}
