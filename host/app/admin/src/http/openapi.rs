//! Builds the OpenAPI 3.1 document from the signatures of the operations.

use schemars::generate::SchemaSettings;
use schemars::transform::RecursiveTransform;
use schemars::{Schema, SchemaGenerator};
use serde_json::{Value, json};

use weir_model::Refusal;
use weir_model::route::Need;

use super::signature::{Body, Content, Operation, Parameter, Signature, request_generator};

/// An error response that operations share: its status, name and description, and which operations list it.
type SharedError = (&'static str, &'static str, &'static str, fn(&Operation) -> bool);

const ERRORS: &[SharedError] = &[
    ("400", "BadRequest", "A parameter or the body is malformed.", |_| true),
    ("401", "Unauthorized", "The credentials are missing or invalid.", needs_credentials),
    ("403", "Forbidden", "The caller lacks a permission.", needs_credentials),
    ("404", "NotFound", "Something that the request names does not exist.", has_parameters),
    ("409", "Conflict", "The request conflicts with the current state.", |it| !it.method.is_safe()),
    ("413", "TooLarge", "The body exceeds a limit.", has_body),
    ("422", "Unprocessable", "The body is well-formed but cannot be used.", has_body),
    ("503", "Unavailable", "weir, its storage or its cluster is not available.", |_| true),
    ("default", "Error", "Any other error.", |_| true),
];

/// The name, type and description of each header of an upload.
pub(super) const UPLOAD_HEADERS: &[(&str, &str, &str)] = &[
    ("X-Weir-Config", "string", "A JSON configuration to apply together with the component."),
    ("X-Weir-Config-Bytes", "integer", "The length of a configuration at the start of the body."),
    ("X-Weir-Signature-Bytes", "integer", "The length of a signature directly before the component."),
    ("X-Weir-Crc32", "string", "The expected checksum of the component, in hex."),
    ("X-Weir-Sha256", "string", "The expected digest of the component, in hex."),
];

fn needs_credentials(operation: &Operation) -> bool {
    operation.policy.need != Need::Nothing
}

fn has_parameters(operation: &Operation) -> bool {
    operation.path.contains('{') || !operation.signature.query.is_empty()
}

fn has_body(operation: &Operation) -> bool {
    !matches!(operation.signature.body, Body::None)
}

pub(crate) fn document(operations: &[Operation]) -> Value {
    let mut generator = SchemaSettings::draft2020_12()
        .for_serialize()
        .with(|settings| settings.definitions_path = "/components/schemas".into())
        // Defaults apply only to requests.
        .with_transform(RecursiveTransform(|schema: &mut Schema| drop(schema.remove("default"))))
        .into_generator();
    let (mut paths, mut errors) = (json!({}), json!({}));
    for operation in operations {
        paths[&operation.path][operation.method.as_str().to_lowercase()] =
            describe(operation, &mut generator);
    }
    for (_, name, description, _) in ERRORS {
        errors[name] = json!({ "description": description });
        add_content(&mut errors[name], Content::json::<Refusal>(), &mut generator);
    }
    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "weir",
            "version": env!("CARGO_PKG_VERSION"),
            "description": include_str!("openapi.md"),
        },
        "paths": paths,
        // The empty alternative covers client certificates and servers without authentication.
        "security": [{ "bearer": [] }, {}],
        "components": {
            "schemas": generator.take_definitions(true),
            "responses": errors,
            "securitySchemes": { "bearer": {
                "type": "http",
                "scheme": "bearer",
                "description": "A JSON Web Token, or the admin token.",
            } },
        },
    })
}

fn describe(operation: &Operation, generator: &mut SchemaGenerator) -> Value {
    let mut described = json!({
        "summary": operation.summary,
        "tags": [tag(&operation.path)],
        "parameters": parameters(&operation.path, &operation.signature),
        "responses": responses(operation, generator),
    });
    if let Body::Declared { description, content } = operation.signature.body {
        described["requestBody"] =
            json!({ "description": description, "required": !operation.signature.is_body_optional });
        add_content(&mut described["requestBody"], content, &mut request_generator());
    }
    if !needs_credentials(operation) {
        described["security"] = json!([]);
    }
    described
}

fn parameters(path: &str, signature: &Signature) -> Vec<Value> {
    let mut parameters = Vec::new();
    for name in path.split('{').skip(1).filter_map(|part| part.split('}').next()) {
        let typed = signature.path.iter().find(|parameter| parameter.name == name);
        let schema = typed.map_or_else(|| json!({ "type": "string" }), |typed| typed.schema.clone());
        parameters.push(parameter(name, "path", true, schema));
    }
    for Parameter { name, is_required, schema } in &signature.query {
        parameters.push(parameter(name, "query", *is_required, schema.clone()));
    }
    if let Body::Declared { content: Content::Component, .. } = signature.body {
        for (name, kind, description) in UPLOAD_HEADERS {
            let schema = json!({ "type": kind, "description": description });
            parameters.push(parameter(name, "header", false, schema));
        }
    }
    parameters
}

fn parameter(name: &str, location: &str, is_required: bool, mut schema: Value) -> Value {
    let mut parameter = json!({ "name": name, "in": location, "required": is_required });
    if let Value::Object(keywords) = &mut schema {
        // An optional parameter is omitted, never null.
        keywords.retain(|_, value| !value.is_null());
        if let Some(kinds @ Value::Array(_)) = keywords.get_mut("type") {
            *kinds = kinds[0].take();
        }
        if let Some(description) = keywords.remove("description") {
            parameter["description"] = description;
        }
    }
    parameter["schema"] = schema;
    parameter
}

fn responses(operation: &Operation, generator: &mut SchemaGenerator) -> Value {
    let mut responses = json!({});
    for (status, content) in &operation.signature.responses {
        let response = &mut responses[status.as_str()];
        response["description"] = match content {
            Content::Lines(_) => {
                json!("The schema describes one line. Blank lines keep the connection alive.")
            }
            _ => json!(status.canonical_reason()),
        };
        add_content(response, *content, generator);
    }
    for (status, name, _, applies) in ERRORS {
        if applies(operation) && responses.get(status).is_none() {
            responses[status] = json!({ "$ref": format!("#/components/responses/{name}") });
        }
    }
    responses
}

/// Adds a media type and its schema to a request body or a response.
fn add_content(message: &mut Value, content: Content, generator: &mut SchemaGenerator) {
    let (media_type, schema) = match content {
        Content::Empty => return,
        Content::Json(schema) => ("application/json", schema(generator).to_value()),
        Content::Lines(schema) => ("application/x-ndjson", schema(generator).to_value()),
        Content::Text(media_type) => (media_type, json!({ "type": "string" })),
        Content::Bytes | Content::Component => {
            ("application/octet-stream", json!({ "type": "string", "format": "binary" }))
        }
    };
    // Both allow any value, but many tools do not accept a boolean as a schema.
    message["content"][media_type]["schema"] = if schema == true { json!({}) } else { schema };
}

/// Returns the tag that groups a path, such as `persistent`, `tenants` or `extensions`.
fn tag(path: &str) -> &str {
    let mut parts = path.split('/').skip(1);
    match parts.next() {
        Some("admin" | "weir") => parts.nth(1).unwrap_or_default(),
        other => other.unwrap_or_default(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::all_routes;

    #[test]
    fn every_operation_is_typed() {
        let operations = all_routes().operations;
        let document = document(&operations);
        for Operation { method, path, signature, .. } in &operations {
            assert!(!matches!(signature.body, Body::Undeclared), "{method} {path} does not declare its body");
            let succeeds = signature.responses.iter().any(|(status, _)| status.is_success());
            assert!(succeeds, "{method} {path} does not declare its response");

            let described = &document["paths"][path][method.as_str().to_lowercase()];
            for parameter in described["parameters"].as_array().unwrap() {
                let schema = parameter["schema"]["oneOf"].get(0).unwrap_or(&parameter["schema"]);
                let is_scalar = matches!(schema["type"].as_str(), Some("string" | "integer" | "boolean"));
                assert!(is_scalar, "{method} {path}: {parameter}");
            }
            // Each extension defines these itself.
            let is_free_form = path.ends_with("{class}/config") || path.ends_with("{class}/schema");
            for message in
                described["responses"].as_object().unwrap().values().chain([&described["requestBody"]])
            {
                let schema = &message["content"]["application/json"]["schema"];
                let is_any = *schema == json!({}) || schema["items"] == true;
                assert!(is_free_form || !is_any, "{method} {path} uses untyped JSON");
            }
        }
    }
}
