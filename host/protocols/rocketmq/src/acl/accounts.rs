//! The accounts of RocketMQ clients, with their rights on topics and groups.
//!
//! Source: RocketMQ 4.9.8 `plain_acl.yml` and `PlainPermissionManager`.

use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;

use toml::de::DeValue;
use weir_broker::queues::{check_group_name, check_topic_name};
use weir_net::{FileError, Reloading};

use super::document::Section;
use super::signature::Key;
use crate::retry_properties::{DLQ_PREFIX, GATEWAY_GROUP, RETRY_PREFIX};

/// The keys for the default rights and for those by name.
const TOPIC_KEYS: [&str; 2] = ["default-topic-perm", "topic-perms"];
const GROUP_KEYS: [&str; 2] = ["default-group-perm", "group-perms"];

/// The contents of `auth.rocketmq-accounts-file`, which follow the file. Cheap to clone.
#[derive(Clone)]
pub struct Accounts(Arc<Reloading<ByAccessKey>>);

type ByAccessKey = HashMap<String, Arc<Account>>;

pub(super) struct Account {
    pub(super) key: Key,
    /// Whether the account has every right.
    pub(super) is_admin: bool,
    topics: RightsByName,
    groups: RightsByName,
}

/// A set of rights. `DENY` is the empty set.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Rights {
    pub(super) publish: bool,
    pub(super) subscribe: bool,
}

struct RightsByName {
    default: Rights,
    named: HashMap<String, Rights>,
}

impl Accounts {
    /// Loads the file. Returns `None` if `path` is empty.
    ///
    /// # Errors
    /// Fails if the file is unreadable or invalid.
    pub fn open(path: &Path) -> Result<Option<Self>, FileError> {
        if path.as_os_str().is_empty() {
            return Ok(None);
        }
        let accounts = Reloading::open([("auth.rocketmq-accounts-file", path)], |[file]| {
            let file = file.expect("the path is set");
            parse(&file.text()?).map_err(|reason| file.error(reason))
        })?;
        Ok(Some(Self(Arc::new(accounts))))
    }

    pub(super) fn get(&self, access_key: &str) -> Option<Arc<Account>> {
        self.0.get().get(access_key).cloned()
    }
}

impl Account {
    /// Returns the rights on a topic. Those on a retry or dead-letter topic follow from `SUB` on its group.
    pub(super) fn on_topic(&self, topic: &str) -> Rights {
        match group_of(topic) {
            Some(group) => Rights { publish: self.may_join(group), subscribe: self.may_join(group) },
            None => self.topics.get(topic, is_system_topic(topic)),
        }
    }

    /// Returns whether the account has `SUB` on a group.
    pub(super) fn may_join(&self, group: &str) -> bool {
        self.groups.get(group, group == GATEWAY_GROUP).subscribe
    }
}

impl RightsByName {
    /// The default does not apply to a system topic or group, because it holds messages of all other topics.
    fn get(&self, name: &str, is_system: bool) -> Rights {
        self.named.get(name).copied().unwrap_or(if is_system { Rights::default() } else { self.default })
    }

    fn parse(
        account: &Section<'_>,
        keys: [&str; 2],
        check: fn(&str) -> Result<(), &str>,
    ) -> Result<Self, String> {
        let mut named = HashMap::new();
        if let Some(table) = account.table(keys[1])? {
            for name in table.keys() {
                check(name).map_err(|reason| table.error(name, reason))?;
                named.insert(name.to_owned(), Rights::parse(&table, name)?);
            }
        }
        Ok(Self { default: Rights::parse(account, keys[0])?, named })
    }
}

impl Rights {
    /// Reads the value of `key`. If it is absent, there are no rights.
    fn parse(section: &Section<'_>, key: &str) -> Result<Self, String> {
        let rights = section.value(key, r#"expected "PUB", "SUB", "PUB|SUB" or "DENY""#, |value| {
            let (publish, subscribe) = match &*value.as_str()?.replace(' ', "").to_ascii_uppercase() {
                "PUB" => (true, false),
                "SUB" => (false, true),
                "PUB|SUB" | "SUB|PUB" => (true, true),
                "DENY" => (false, false),
                _ => return None,
            };
            Some(Self { publish, subscribe })
        });
        rights.map(Option::unwrap_or_default)
    }
}

/// Returns the group that a retry or dead-letter topic belongs to.
pub(super) fn group_of(topic: &str) -> Option<&str> {
    topic.strip_prefix(RETRY_PREFIX).or_else(|| topic.strip_prefix(DLQ_PREFIX))
}

/// Source: RocketMQ `TopicValidator`.
fn is_system_topic(topic: &str) -> bool {
    const PREFIX: &str = "rmq_sys_";
    ["SCHEDULE_TOPIC_XXXX", "TRANS_CHECK_MAX_TIME_TOPIC"].contains(&topic)
        || topic.get(..PREFIX.len()).is_some_and(|start| start.eq_ignore_ascii_case(PREFIX))
}

/// An entry that can never match could be a `DENY`, so it is an error.
const INVALID_NAME: &str = "invalid name; expected letters, digits and % | _ -, without wildcards";

fn check_topic(name: &str) -> Result<(), &str> {
    match group_of(name) {
        Some(_) => Err("the rights on a retry or dead-letter topic are those on its group; use group-perms"),
        None => check_topic_name(name).or(Err(INVALID_NAME)),
    }
}

fn check_group(name: &str) -> Result<(), &str> {
    check_group_name(name).or(Err(INVALID_NAME))
}

/// Parses the file. It may have no accounts, so that removing the last one takes effect.
pub(super) fn parse(text: &str) -> Result<ByAccessKey, String> {
    let document = Section::parse(text)?;
    document.allow_only(&["accounts"])?;
    let mut accounts = HashMap::new();
    for section in document.tables("accounts")? {
        let account = parse_account(&section)?;
        if accounts.insert(account.key.access_key.clone(), Arc::new(account)).is_some() {
            return Err(section.error("access-key", "an earlier account has the same access-key"));
        }
    }
    Ok(accounts)
}

fn parse_account(section: &Section<'_>) -> Result<Account, String> {
    let rights_keys = [TOPIC_KEYS, GROUP_KEYS].concat();
    section.allow_only(&[&["access-key", "secret-key", "admin"], &rights_keys[..]].concat())?;
    let is_admin = section.value("admin", "admin must be true or false", DeValue::as_bool)? == Some(true);
    if let Some(key) = section.keys().find(|key| is_admin && rights_keys.contains(key)) {
        return Err(section.error(key, &format!("{key} has no effect, because an admin has every right")));
    }
    Ok(Account {
        key: section.key()?,
        is_admin,
        topics: RightsByName::parse(section, TOPIC_KEYS, check_topic)?,
        groups: RightsByName::parse(section, GROUP_KEYS, check_group)?,
    })
}

#[cfg(test)]
mod tests;
