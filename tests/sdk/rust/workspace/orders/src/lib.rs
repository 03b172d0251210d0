//! The orders that a team's filters share.

use std::sync::LazyLock;

use regex::Regex;
use serde_json::Value;

static EU_ID: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"^(DE|FR)-\w+$").expect("the pattern is valid"));

pub struct Order(Value);

impl Order {
    pub fn parse(payload: &[u8]) -> serde_json::Result<Self> {
        serde_json::from_slice(payload).map(Self)
    }

    pub fn is_from_eu(&self) -> bool {
        self.0["id"].as_str().is_some_and(|id| EU_ID.is_match(id))
    }

    pub fn quantity(&self) -> u64 {
        self.0["quantity"].as_u64().unwrap_or(0)
    }
}
