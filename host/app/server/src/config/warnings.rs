//! Warnings about a valid configuration, for the log at startup and for both checks.

use super::Config;

/// A choice that can do harm, and how to avoid that.
pub struct ConfigWarning {
    pub(crate) problem: String,
    pub(crate) remedy: String,
}

impl std::fmt::Display for ConfigWarning {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}; {}", self.problem, self.remedy)
    }
}

impl Config {
    /// Returns the warnings about open listeners, listing rules and bindings.
    pub fn warnings(&self) -> Vec<ConfigWarning> {
        let mut warnings = Vec::from_iter(self.exposure_warnings().into_iter().chain(self.rule_warnings()));
        warnings.extend(self.gateway.former_registrations().map(|_| {
            ConfigWarning {
                problem:
                    "gateway.registrations no longer shares anything, and gateway.state adopts its filters"
                        .to_owned(),
                remedy: "once an instance has started, remove the key from all".to_owned(),
            }
        }));
        for (index, binding) in self.bindings().unwrap_or_default().iter().enumerate() {
            for advice in weir_filter::advice::of_binding(binding) {
                let (problem, remedy) = advice.rsplit_once("; ").unwrap_or((&advice, "correct it"));
                warnings.push(ConfigWarning {
                    problem: format!("bindings[{index}]: {problem}"),
                    remedy: remedy.to_owned(),
                });
            }
        }
        warnings
    }

    /// Returns a warning for each listing rule whose result depends on the instance that a client asks.
    pub(crate) fn rule_warnings(&self) -> Vec<ConfigWarning> {
        if !self.is_pulsar_gateway() {
            return Vec::new();
        }
        let rules = self.listing.rules.iter().enumerate();
        let affected = rules.filter(|(_, rule)| !rule.subscription_properties.is_empty());
        let warning = |(index, _)| {
            ConfigWarning {
            problem: format!(
                "listing.rules[{index}] has subscription-properties, so it matches only on an instance that relays the \
                 client's subscription. Another instance can give a shorter listing, and a Go client then stops reading \
                 the missing topics"
            ),
            remedy: "match on role, namespace or client-version instead, or send all connections of a client to one instance"
                .to_owned(),
        }
        };
        affected.map(warning).collect()
    }
}
