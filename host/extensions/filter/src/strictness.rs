//! Whether one required binding evidently hides all that another does.

use serde_json::Value;

use crate::binding::{Binding, FilterRef};
use crate::{OnFailure, redact};

impl Binding {
    /// Returns whether it has the filters of `other` or stricter redactions, with no further exemption of a role or a topic.
    pub fn hides_as_much_as(&self, other: &Self) -> bool {
        self.except_roles.iter().all(|role| other.except_roles.contains(role))
            && other.copies_in.iter().all(|pattern| self.copies_in.contains(pattern))
            && self.no_copies_in.iter().all(|pattern| other.no_copies_in.contains(pattern))
            && (self.on_failure != OnFailure::Deliver || other.on_failure == OnFailure::Deliver)
            && self.filters.len() >= other.filters.len()
            && self.filters.iter().zip(&other.filters).all(|(new, old)| new == old || redacts_more(new, old))
    }
}

/// Returns whether both are redactions, and `new` only adds rules, removes what `old` masks, or ignores case.
fn redacts_more(new: &FilterRef, old: &FilterRef) -> bool {
    let configs = [new, old].map(|it| it.config.as_ref().filter(|_| it.class.as_str() == redact::CLASS));
    let [Some(new), Some(old)] = configs else { return false };
    let [new_rules, old_rules] = [new, old].map(|it| it["fields"].as_array().map_or(&[][..], Vec::as_slice));
    let ignores_case =
        |config: &Value, rule: &Value| rule.get("ignore-case").unwrap_or(&config["ignore-case"]) == true;
    let agree = |one: &Value, other: &Value, keys: &[&str]| keys.iter().all(|key| one[key] == other[key]);
    let covers = |rule: &Value, earlier: &Value| {
        agree(rule, earlier, &["path", "property"])
            && (rule["action"] == "remove" || agree(rule, earlier, &["action", "value"]))
            && rule["count"].as_u64() <= earlier["count"].as_u64()
            && ignores_case(new, rule) >= ignores_case(old, earlier)
    };
    let has_allow_list = ["allow", "allow-properties"].iter().any(|key| new.get(key).is_some());
    agree(new, old, &["allow", "allow-properties"])
        && (!has_allow_list || agree(new, old, &["ignore-case"]))
        && old_rules.iter().all(|earlier| new_rules.iter().any(|rule| covers(rule, earlier)))
        // A new mask could take the place of a wider rule.
        && new_rules.iter().all(|rule| rule["action"] != "keep-last" || old_rules.iter().any(|earlier| covers(rule, earlier)))
}
