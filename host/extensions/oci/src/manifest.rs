//! OCI manifests, indexes and digests.
//!
//! Source: the OCI image specification 1.1, and the CNCF's Wasm OCI artifact layout.

use std::collections::BTreeMap;

use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};

pub(crate) const MANIFEST_TYPE: &str = "application/vnd.oci.image.manifest.v1+json";
pub(crate) const WASM_CONFIG_TYPE: &str = "application/vnd.wasm.config.v0+json";
pub(crate) const WASM_LAYER_TYPE: &str = "application/wasm";

/// A SHA-256 digest, written `sha256:HEX`. It is safe to use in a URL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Digest(String);

impl Digest {
    pub(crate) fn of(bytes: &[u8]) -> Self {
        let digest = ring::digest::digest(&ring::digest::SHA256, bytes);
        Self(HEXLOWER.encode(digest.as_ref()))
    }

    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let is_hex =
            |hex: &&str| hex.len() == 64 && hex.bytes().all(|c| matches!(c, b'0'..=b'9' | b'a'..=b'f'));
        let hex = text.strip_prefix("sha256:").filter(is_hex).map(|hex| Self(hex.to_owned()));
        hex.ok_or_else(|| format!("the digest \"{text:.100}\" is not sha256: and 64 lower-case hex digits"))
    }

    pub(crate) fn hex(&self) -> &str {
        &self.0
    }
}

impl std::fmt::Display for Digest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "sha256:{}", self.0)
    }
}

/// A pointer to a blob or a manifest.
#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Descriptor {
    pub media_type: String,
    pub digest: String,
    pub size: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub artifact_type: Option<String>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
}

impl Descriptor {
    pub(crate) fn of(media_type: &str, bytes: &[u8]) -> Self {
        Self {
            media_type: media_type.to_owned(),
            digest: Digest::of(bytes).to_string(),
            size: bytes.len() as u64,
            artifact_type: None,
            annotations: BTreeMap::new(),
        }
    }
}

/// An image manifest, which has layers, or an index, which has manifests.
#[derive(Debug, Default, Deserialize)]
pub(crate) struct Manifest {
    pub layers: Option<Vec<Descriptor>>,
    pub manifests: Option<Vec<Descriptor>>,
}

impl Manifest {
    pub(crate) fn parse(bytes: &[u8]) -> Result<Self, String> {
        serde_json::from_slice(bytes).map_err(|error| format!("the manifest is invalid: {error}"))
    }

    /// Returns the layer with the component.
    pub(crate) fn component(&self) -> Result<&Descriptor, String> {
        let mut layers = self.layers.iter().flatten().filter(|layer| layer.media_type == WASM_LAYER_TYPE);
        match (layers.next(), layers.next(), &self.manifests) {
            (_, _, Some(_)) => Err("it is an index; name one of its manifests by digest".to_owned()),
            (Some(layer), None, _) => Ok(layer),
            _ => Err(format!(
                "it is not in the Wasm OCI layout: expected exactly one layer of type {WASM_LAYER_TYPE}"
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn component_is_the_only_wasm_layer_of_an_image() {
        let (wasm, tar) = (Descriptor::of(WASM_LAYER_TYPE, b"a"), Descriptor::of("application/tar", b"b"));
        for (manifest, expected) in [
            (json!({ "layers": [tar, wasm] }), wasm.digest.as_str()),
            (json!({ "layers": [tar] }), "exactly one layer"),
            (json!({ "layers": [wasm, wasm] }), "exactly one layer"),
            (json!({ "manifests": [tar], "layers": [wasm] }), "it is an index"),
        ] {
            let manifest = Manifest::parse(manifest.to_string().as_bytes()).unwrap();
            let found = manifest.component().map_or_else(|reason| reason, |layer| layer.digest.clone());
            assert!(found.contains(expected), "{found}");
        }
    }

    #[test]
    fn fuzz_manifest() {
        let seed = json!({ "layers": [Descriptor::of(WASM_LAYER_TYPE, b"a")] }).to_string();
        weir_fuzz::fuzz(&[seed.into_bytes()], |bytes, _| {
            let manifest = Manifest::parse(bytes).unwrap_or_default();
            if let Ok(digest) = manifest.component().and_then(|layer| Digest::parse(&layer.digest)) {
                assert!(digest.hex().len() == 64 && digest.hex().bytes().all(|c| c.is_ascii_hexdigit()));
            }
        });
    }
}
