//! Calls of weir's own API, by the declarations of its routes.

use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use weir_model::route::{File, Json, Route, Stream};

use super::{Admin, AdminError, Call, LONG_TIMEOUT, Lines};

/// Timeout of a request with a preview, which can take five minutes after it has compiled several components.
const PREVIEW_TIMEOUT: Duration = Duration::from_secs(900);

impl Admin {
    /// Calls one of the [`routes`](super::routes), such as `ListBindings {}`.
    ///
    /// # Errors
    /// See [`AdminError`].
    pub async fn call<R: Route<Body = (), Response: DeserializeOwned>>(
        &self,
        route: R,
    ) -> Result<R::Response, AdminError> {
        self.fetch_json(self.request_for(&route)).await
    }

    /// Like [`call`](Self::call), for a route that takes JSON.
    ///
    /// # Errors
    /// See [`AdminError`].
    pub async fn call_with<T: Serialize, R: Route<Body = Json<T>, Response: DeserializeOwned>>(
        &self,
        route: R,
        body: &T,
    ) -> Result<R::Response, AdminError> {
        self.fetch_json(self.request_for(&route).json(body)).await
    }

    /// Like [`call`](Self::call), for a route that returns a file.
    ///
    /// # Errors
    /// See [`AdminError`].
    pub async fn download(
        &self,
        route: impl Route<Body = (), Response = File>,
    ) -> Result<Vec<u8>, AdminError> {
        self.send(Call { timeout: LONG_TIMEOUT, ..self.request_for(&route) }).await
    }

    /// Like [`call`](Self::call), for a route that returns lines until the server ends them.
    ///
    /// # Errors
    /// See [`AdminError`].
    pub async fn stream<T: DeserializeOwned>(
        &self,
        route: impl Route<Body = (), Response = Stream<T>>,
    ) -> Result<Lines<T>, AdminError> {
        self.lines(self.request_for(&route)).await
    }

    /// Returns the request for a route. It leaves out the parameters that are `None` or false.
    pub(super) fn request_for<R: Route>(&self, route: &R) -> Call {
        self.fill_in(R::METHOD, R::PATH, route.path_values(), &json!(route))
    }

    fn fill_in(&self, method: &str, template: &str, values: Vec<&str>, parameters: &Value) -> Call {
        let (mut path, mut values) = (vec!["weir", "v1"], values.into_iter());
        for segment in template.split('/').skip(1) {
            path.extend(if segment.starts_with('{') { values.next() } else { Some(segment) });
        }
        let mut call = self.request(method.parse().expect("a route declares a valid method"), &path, &[]);
        for (name, value) in parameters.as_object().into_iter().flatten() {
            let text = match value {
                Value::Null | Value::Bool(false) => continue,
                Value::String(text) => text,
                other => &other.to_string(),
            };
            call.url.query_pairs_mut().append_pair(name, text);
        }
        if parameters.get("timeout").is_some() {
            call.timeout = PREVIEW_TIMEOUT;
        }
        call
    }
}
