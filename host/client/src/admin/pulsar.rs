//! The subset of Pulsar's admin API that the command line needs.

use std::collections::BTreeMap;

use reqwest::Method;
use serde::de::DeserializeOwned;

use super::model::{PartitionedMetadata, TenantInfo};
use super::{Admin, AdminError, Call};

/// Splits `persistent://tenant/namespace/name` into its path segments. The domain defaults to `persistent`.
fn topic(name: &str) -> Result<[&str; 4], AdminError> {
    let invalid = || AdminError::Name {
        name: name.to_owned(),
        expected: "topic; expected persistent://tenant/namespace/name",
    };
    let (domain, rest) = name.split_once("://").unwrap_or(("persistent", name));
    match rest.splitn(3, '/').collect::<Vec<_>>()[..] {
        _ if !matches!(domain, "persistent" | "non-persistent") => Err(invalid()),
        ["", ..] | [_, "", ..] | [_, _, ""] => Err(invalid()),
        [tenant, namespace, local] => Ok([domain, tenant, namespace, local]),
        _ => Err(invalid()),
    }
}

fn namespace(name: &str) -> Result<(&str, &str), AdminError> {
    let parts = name
        .split_once('/')
        .filter(|(tenant, local)| !tenant.is_empty() && !local.is_empty() && !local.contains('/'));
    parts.ok_or_else(|| AdminError::Name {
        name: name.to_owned(),
        expected: "namespace; expected tenant/namespace",
    })
}

impl Admin {
    /// Lists the clusters.
    ///
    /// # Errors
    /// See [`AdminError`].
    pub async fn clusters(&self) -> Result<Vec<String>, AdminError> {
        self.fetch_json(self.request(Method::GET, &["admin", "v2", "clusters"], &[])).await
    }

    /// Lists the tenants.
    ///
    /// # Errors
    /// See [`AdminError`].
    pub async fn tenants(&self) -> Result<Vec<String>, AdminError> {
        self.fetch_json(self.request(Method::GET, &["admin", "v2", "tenants"], &[])).await
    }

    /// Creates a tenant that may use all clusters.
    ///
    /// # Errors
    /// 409 if the tenant already exists. See [`AdminError`].
    pub async fn create_tenant(&self, tenant: &str) -> Result<(), AdminError> {
        let info = TenantInfo { admin_roles: Vec::new(), allowed_clusters: self.clusters().await? };
        self.execute(self.request(Method::PUT, &["admin", "v2", "tenants", tenant], &[]).json(&info)).await
    }

    /// Lists the namespaces of a tenant, as `tenant/namespace`.
    ///
    /// # Errors
    /// 404 if the tenant does not exist. See [`AdminError`].
    pub async fn namespaces(&self, tenant: &str) -> Result<Vec<String>, AdminError> {
        self.fetch_json(self.request(Method::GET, &["admin", "v2", "namespaces", tenant], &[])).await
    }

    /// Creates the namespace `tenant/namespace`.
    ///
    /// # Errors
    /// 404 if the tenant does not exist. 409 if the namespace already exists. See [`AdminError`].
    pub async fn create_namespace(&self, name: &str) -> Result<(), AdminError> {
        let (tenant, local) = namespace(name)?;
        let call = self.request(Method::PUT, &["admin", "v2", "namespaces", tenant, local], &[]);
        self.execute(call.json(&serde_json::json!({}))).await
    }

    /// Lists the persistent topics of a namespace through the server's lister. Each partition is listed
    /// separately.
    ///
    /// # Errors
    /// 404 if the namespace does not exist. See [`AdminError`].
    pub async fn topics(
        &self,
        name: &str,
        properties: &[(String, String)],
    ) -> Result<Vec<String>, AdminError> {
        let (tenant, local) = namespace(name)?;
        let joined = join_properties(properties);
        let query: &[(&str, &str)] =
            if properties.is_empty() { &[] } else { &[("properties", joined.as_str())] };
        self.fetch_json(self.request(Method::GET, &["admin", "v2", "persistent", tenant, local], query)).await
    }

    /// Lists the partitioned topics of a namespace by their base names.
    ///
    /// # Errors
    /// 404 if the namespace does not exist. See [`AdminError`].
    pub async fn partitioned_topics(&self, name: &str) -> Result<Vec<String>, AdminError> {
        let (tenant, local) = namespace(name)?;
        let path = ["admin", "v2", "persistent", tenant, local, "partitioned"];
        self.fetch_json(self.request(Method::GET, &path, &[])).await
    }

    /// Creates a topic, which is partitioned if `partitions` is given.
    ///
    /// # Errors
    /// 404 if the namespace does not exist. 409 if the topic already exists. See [`AdminError`].
    pub async fn create_topic(
        &self,
        name: &str,
        partitions: Option<u32>,
        properties: &BTreeMap<String, String>,
    ) -> Result<(), AdminError> {
        let Some(partitions) = partitions else {
            return self.execute(self.topic_call(Method::PUT, name, None, &[])?.json(properties)).await;
        };
        let call = self.topic_call(Method::PUT, name, Some("partitions"), &[])?;
        if properties.is_empty() {
            return self.execute(call.json(&partitions)).await;
        }
        let metadata = PartitionedMetadata { partitions, deleted: false, properties: properties.clone() };
        let mut call = call.json(&metadata);
        call.headers = vec![("Content-Type", "application/vnd.partitioned-topic-metadata+json".to_owned())];
        self.execute(call).await
    }

    /// Returns a topic's partition count and, if it is partitioned, its properties. The count is 0 for a
    /// non-partitioned topic.
    ///
    /// # Errors
    /// 404 if the topic does not exist. See [`AdminError`].
    pub async fn partitions(&self, name: &str) -> Result<PartitionedMetadata, AdminError> {
        self.fetch_json(self.topic_call(Method::GET, name, Some("partitions"), &[])?).await
    }

    /// Increases a partitioned topic's partition count to `partitions`.
    ///
    /// # Errors
    /// 404 if the topic does not exist. Another 4xx status if it is not partitioned or already has more
    /// partitions. See [`AdminError`].
    pub async fn update_partitions(&self, name: &str, partitions: u32) -> Result<(), AdminError> {
        self.execute(self.topic_call(Method::POST, name, Some("partitions"), &[])?.json(&partitions)).await
    }

    /// Deletes a topic and all its partitions. With `force`, disconnects its producers and consumers.
    ///
    /// # Errors
    /// 404 if the topic does not exist. 412 if it is in use. See [`AdminError`].
    pub async fn delete_topic(&self, name: &str, force: bool) -> Result<(), AdminError> {
        let partitioned = self.partitions(name).await?.partitions > 0;
        let suffix = partitioned.then_some("partitions");
        let force = if force { "true" } else { "false" };
        self.execute(self.topic_call(Method::DELETE, name, suffix, &[("force", force)])?).await
    }

    /// Returns a topic's stats, aggregated over its partitions if it is partitioned. `T` has the fields to read.
    ///
    /// # Errors
    /// 404 if the topic does not exist. See [`AdminError`].
    pub async fn stats<T: DeserializeOwned>(&self, name: &str) -> Result<T, AdminError> {
        let partitioned = self.partitions(name).await?.partitions > 0;
        let suffix = if partitioned { "partitioned-stats" } else { "stats" };
        self.fetch_json(self.topic_call(Method::GET, name, Some(suffix), &[])?).await
    }

    /// Returns a topic's properties.
    ///
    /// # Errors
    /// 404 if the topic does not exist. See [`AdminError`].
    pub async fn properties(&self, name: &str) -> Result<BTreeMap<String, String>, AdminError> {
        let call = self.topic_call(Method::GET, name, Some("properties"), &[])?;
        let properties: Option<BTreeMap<String, String>> = self.fetch_json(call).await?;
        // The server returns an empty body for a topic without properties.
        Ok(properties.unwrap_or_default())
    }

    /// Merges `properties` into a topic's properties.
    ///
    /// # Errors
    /// 404 if the topic does not exist. See [`AdminError`].
    pub async fn update_properties(
        &self,
        name: &str,
        properties: &BTreeMap<String, String>,
    ) -> Result<(), AdminError> {
        self.execute(self.topic_call(Method::PUT, name, Some("properties"), &[])?.json(properties)).await
    }

    /// Removes a property from a topic.
    ///
    /// # Errors
    /// 404 if the topic does not exist. See [`AdminError`].
    pub async fn remove_property(&self, name: &str, key: &str) -> Result<(), AdminError> {
        self.execute(self.topic_call(Method::DELETE, name, Some("properties"), &[("key", key)])?).await
    }

    pub(super) fn topic_call(
        &self,
        method: Method,
        name: &str,
        suffix: Option<&str>,
        query: &[(&str, &str)],
    ) -> Result<Call, AdminError> {
        let path: Vec<&str> = ["admin", "v2"].into_iter().chain(topic(name)?).chain(suffix).collect();
        Ok(self.request(method, &path, query))
    }
}

/// Formats the parameter `properties` as `k=v,k=v`. Each name and value is form-encoded, because the server decodes
/// them again after decoding the URL.
pub fn join_properties(properties: &[(String, String)]) -> String {
    let pairs: Vec<_> =
        properties.iter().map(|(name, value)| format!("{}={}", encode(name), encode(value))).collect();
    pairs.join(",")
}

fn encode(text: &str) -> String {
    let mut encoded = String::with_capacity(text.len());
    for byte in text.bytes() {
        if byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_') {
            encoded.push(byte.into());
        } else {
            encoded.push_str(&format!("%{byte:02X}"));
        }
    }
    encoded
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listing_properties_are_form_encoded() {
        let properties = [("a,b".to_owned(), "x=y".to_owned()), ("c".to_owned(), "1+ü".to_owned())];
        assert_eq!(join_properties(&properties), "a%2Cb=x%3Dy,c=1%2B%C3%BC");
    }

    #[test]
    fn malformed_names_are_rejected() {
        for name in ["", "t", "t/n", "t/n/", "/n/x", "ftp://t/n/x"] {
            assert!(topic(name).is_err(), "{name}");
        }
        for name in ["", "t", "t/", "/n", "t/n/x"] {
            assert!(namespace(name).is_err(), "{name}");
        }
        assert_eq!(topic("t/n/x/y").unwrap(), ["persistent", "t", "n", "x/y"]);
    }
}
