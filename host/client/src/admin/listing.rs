//! Admin calls that choose and try the lister.

use reqwest::Method;
use serde_json::{Value, json};

use super::model::{ActiveLister, ListingChange, ListingPreview};
use super::pulsar::{join, namespace};
use super::{Admin, AdminError};

const LISTER: &[&str] = &["weir", "v1", "listing", "lister"];

/// The client whose listing is previewed.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct ListingQuery<'a> {
    /// Its authenticated role.
    pub role: Option<&'a str>,
    /// The properties that it sends.
    pub properties: &'a [(String, String)],
    /// Its version string, for `listing.rules`.
    pub client_version: Option<&'a str>,
    /// The pattern that it subscribes to.
    pub pattern: Option<&'a str>,
    /// The maximum number of names to return. The default is 1,000.
    pub limit: Option<u64>,
}

impl Admin {
    /// Returns the lister in use.
    ///
    /// # Errors
    /// See [`AdminError`].
    pub async fn lister(&self) -> Result<ActiveLister, AdminError> {
        self.fetch_json(self.call(Method::GET, LISTER, &[])).await
    }

    /// Switches to a lister, durably. Without `config`, the configuration of the class applies.
    ///
    /// # Errors
    /// 422 if the class is not a registered lister, or refuses the configuration. See [`AdminError`].
    pub async fn use_lister(&self, class: &str, config: Option<&Value>) -> Result<ActiveLister, AdminError> {
        let body = json!({ "class": class, "config": config });
        self.fetch_json(self.call(Method::PUT, LISTER, &[]).json(&body)).await
    }

    /// Switches back to the lister in the server's configuration.
    ///
    /// # Errors
    /// 422 if that lister cannot be used. See [`AdminError`].
    pub async fn reset_lister(&self) -> Result<ActiveLister, AdminError> {
        self.fetch_json(self.call(Method::DELETE, LISTER, &[])).await
    }

    /// Returns what [`use_lister`](Self::use_lister) would do to listings, or without a class
    /// [`reset_lister`](Self::reset_lister). It changes nothing.
    ///
    /// # Errors
    /// As for those.
    pub async fn diff_lister(
        &self,
        class: Option<&str>,
        config: Option<&Value>,
    ) -> Result<ListingChange, AdminError> {
        let body = class.map(|class| json!({ "class": class, "config": config }));
        self.fetch_json(self.call(Method::POST, &["weir", "v1", "listing", "diff"], &[]).json(&json!(body)))
            .await
    }

    /// Returns the persistent topics of the namespace `name` that a client would see.
    ///
    /// # Errors
    /// 404 if the namespace does not exist. 500 if the lister fails. See [`AdminError`].
    pub async fn preview_listing(
        &self,
        name: &str,
        query: &ListingQuery<'_>,
    ) -> Result<ListingPreview, AdminError> {
        let (tenant, local) = namespace(name)?;
        let (properties, limit) = (join(query.properties), query.limit.map(|limit| limit.to_string()));
        let optional = [
            ("role", query.role),
            ("properties", Some(&properties)),
            ("client-version", query.client_version),
            ("pattern", query.pattern),
            ("limit", limit.as_deref()),
        ];
        let pairs: Vec<_> = optional.into_iter().filter_map(|(name, value)| Some((name, value?))).collect();
        let path = ["weir", "v1", "listing", "preview", tenant, local];
        self.fetch_json(self.call(Method::GET, &path, &pairs)).await
    }
}
