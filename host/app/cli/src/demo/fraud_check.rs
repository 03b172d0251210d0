//! The demo's filter. It is assembled from text at run time, so building weir needs no WebAssembly toolchain.

use bytes::Bytes;
use serde_json::json;

pub(super) const CLASS: &str = "demo.FraudCheck";

/// Builds a version that also flags every payment of at least `large_amount`, whatever its risk.
pub(super) fn build(class: &str, version: &str, large_amount: i64) -> anyhow::Result<Bytes> {
    let schema = json!({
        "type": "object",
        "description": "Accepts the payments that a person should review.",
        "additionalProperties": false,
        "properties": {
            "min-risk": {
                "description": "The lowest risk score that needs a review.",
                "type": "integer", "minimum": 0, "maximum": 100, "default": 80,
            },
            "min-amount": {
                "description": "Smaller payments are never reviewed.",
                "type": "integer", "minimum": 0, "maximum": 1_000_000, "default": 0,
            },
            "log-matches": {
                "description": "Log each payment that is flagged.",
                "type": "boolean", "default": false,
            },
        },
    });
    let description = json!({ "class": class, "kinds": ["filter"], "version": version, "contract": "1.0", "schema": schema });
    let text = include_str!("fraud_check.wat")
        .replace("DESCRIPTION", &description.to_string().escape_default().to_string())
        .replace("LARGE_AMOUNT", &large_amount.to_string());
    Ok(wat::parse_str(text)?.into())
}
