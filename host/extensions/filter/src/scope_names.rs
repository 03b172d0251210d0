//! Checks of the names that an operator's setting is for.
//!
//! Pulsar allows all of these names, so neither a client's nor a stored one is checked.

use weir_types::TopicName;

pub use crate::binding::check_rocketmq_topic;

/// Checks that a topic is not meant as a wildcard or a variable.
///
/// # Errors
/// Returns the cause and the remedy.
pub fn check_topic(topic: &TopicName) -> Result<(), String> {
    let name = topic.local();
    check_expanded("topic", name)?;
    if name.contains('*') {
        return Err(format!(
            "the topic {name:?} has a *, which is no wildcard here; use a pattern, such as {}/.*",
            topic.namespace()
        ));
    }
    if name.trim() != name {
        return Err(format!(
            "the topic {name:?} starts or ends with white space; remove that, or use a pattern"
        ));
    }
    Ok(())
}

/// Checks that a subscription or a role, as `kind` says, is not meant as a wildcard or a variable.
///
/// # Errors
/// Returns the cause and the remedy.
pub fn check_name(kind: &str, name: &str) -> Result<(), String> {
    if name == "*" {
        return Err(format!("* is no wildcard for a {kind}; name each one, or omit the setting"));
    }
    check_expanded(kind, name)
}

fn check_expanded(kind: &str, name: &str) -> Result<(), String> {
    if name.contains("${") {
        return Err(format!(
            "the {kind} {name:.200?} has a variable, which weir does not expand; write its value"
        ));
    }
    Ok(())
}
