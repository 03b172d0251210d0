//! Pushes a component in the Wasm OCI artifact layout.

use std::path::Path;

use serde_json::{Value, json};
use wasmparser::{BinaryReaderError, Parser, Payload};

use crate::error::OciError;
use crate::manifest::{Descriptor, Digest, MANIFEST_TYPE, WASM_CONFIG_TYPE, WASM_LAYER_TYPE};
use crate::reference::{Reference, Target};
use crate::repository::Repository;

/// Other tools require a time. With a fixed one, pushing again gives the same digest, and so keeps its signatures.
const CREATED: &str = "1970-01-01T00:00:00Z";

/// Pushes a component under a tag, and returns the reference with the digest of its manifest. `class` and `version`
/// become annotations. `docker_config` is read only if the registry asks for credentials.
///
/// # Errors
/// Fails if the reference has a digest or the bytes are not a component. See also [`OciError`].
pub async fn push(
    reference: &Reference,
    docker_config: Option<&Path>,
    component: &[u8],
    class: &str,
    version: &str,
) -> Result<Reference, OciError> {
    let Target::Tag(tag) = &reference.target else {
        return Err(OciError::Invalid("a push needs a tag instead of a digest".to_owned()));
    };
    if !Parser::is_component(component) {
        return Err(OciError::Invalid("it is not a WebAssembly component".to_owned()));
    }
    let interfaces = interfaces(component)
        .map_err(|error| OciError::Invalid(format!("the component is invalid: {error}")))?;
    let mut layer = Descriptor::of(WASM_LAYER_TYPE, component);
    layer.annotations.insert("org.opencontainers.image.title".to_owned(), format!("{class}.wasm"));
    let config = json!({
        "architecture": "wasm",
        "component": interfaces,
        "created": CREATED,
        "layerDigests": [layer.digest],
        "os": "wasip2",
    });
    let config = config.to_string().into_bytes();
    let manifest = json!({
        "annotations": { "org.opencontainers.image.title": class, "org.opencontainers.image.version": version },
        "config": Descriptor::of(WASM_CONFIG_TYPE, &config),
        "layers": [layer],
        "mediaType": MANIFEST_TYPE,
        "schemaVersion": 2,
    });
    let manifest = manifest.to_string().into_bytes();
    let digest = Digest::of(&manifest);

    let mut repository = Repository::open(reference, "pull,push", docker_config).await?;
    repository.put_blob(&config).await?;
    repository.put_blob(component).await?;
    repository.put_manifest(tag, manifest).await?;
    Ok(reference.pinned(digest))
}

/// Returns the names that the outermost component imports and exports.
fn interfaces(component: &[u8]) -> Result<Value, BinaryReaderError> {
    let (mut imports, mut exports, mut depth) = (Vec::new(), Vec::new(), 0);
    for payload in Parser::new(0).parse_all(component) {
        match payload? {
            Payload::Version { .. } => depth += 1,
            Payload::End(_) => depth -= 1,
            Payload::ComponentImportSection(section) if depth == 1 => {
                for import in section {
                    imports.push(import?.name.name);
                }
            }
            Payload::ComponentExportSection(section) if depth == 1 => {
                for export in section {
                    exports.push(export?.name.name);
                }
            }
            _ => {}
        }
    }
    Ok(json!({ "exports": exports, "imports": imports }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interfaces_are_those_of_the_outermost_component() {
        let text = r#"(component
            (import "a:b/in" (instance $in))
            (core module)
            (component (import "inner" (func $f)) (export "inner-out" (func $f)))
            (export "a:b/out" (instance $in)))"#;
        let found = interfaces(&wat::parse_str(text).unwrap()).unwrap();
        assert_eq!(found, json!({ "exports": ["a:b/out"], "imports": ["a:b/in"] }));
    }
}
