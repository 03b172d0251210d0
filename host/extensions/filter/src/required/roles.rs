//! The role that a subscription serves.

use serde::{Deserialize, Serialize};

use super::{Policy, RequiredName};

/// Maximum number of successors that a subscription keeps. The oldest is dropped.
const MAX_SUCCESSORS: usize = 16;

/// What a subscription has recorded about its roles.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RoleRecord {
    /// The role of its first consumer, or the one that was assigned. `None` stands for clients without a role.
    pub first: Option<String>,
    /// The other exempt roles that it has admitted, oldest first.
    pub successors: Vec<Successor>,
}

/// An exempt role that has shared a subscription. It keeps that if the earlier role loses its exemption, as after a
/// rename. The serde names are the stored format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Successor {
    role: String,
    /// The bindings from which both were exempt.
    exemptions: Vec<RequiredName>,
}

impl Policy {
    /// Returns the role that a subscription serves under these bindings. It depends on nothing else, so all instances
    /// agree on it.
    pub fn owner<'a>(&self, record: &'a RoleRecord) -> Option<&'a str> {
        let mut owner = record.first.as_deref();
        for Successor { role, exemptions } in &record.successors {
            let bindings = self.own.iter().map(|(binding, _)| binding);
            let mut shared =
                bindings.filter(|it| it.required.as_ref().is_some_and(|name| exemptions.contains(name)));
            if shared.clone().all(|it| it.exempts(Some(role))) && !shared.all(|it| it.exempts(owner)) {
                owner = Some(role);
            }
        }
        owner
    }

    /// Returns the successors to store when a consumer with this policy has been admitted, if they change.
    pub fn successors_with(&self, role: Option<&str>, record: &RoleRecord) -> Option<Vec<Successor>> {
        let role = role.filter(|_| role != record.first.as_deref())?.to_owned();
        let new = Successor { role, exemptions: self.exemptions().cloned().collect() };
        if new.exemptions.is_empty() || record.successors.contains(&new) {
            return None;
        }
        let mut successors = record.successors.clone();
        successors.drain(..(successors.len() + 1).saturating_sub(MAX_SUCCESSORS));
        successors.push(new);
        Some(successors)
    }
}
