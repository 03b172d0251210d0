//! Environment variables that set configuration keys: `WEIR_LISTEN_TOKEN_FILE` sets `listen.token-file`.
//!
//! A variable that looks like a misspelling of a known one is an error, like an unknown key in the file.
//! Other `WEIR_` variables are ignored: tests and supervisors use that prefix, and Kubernetes sets some for
//! each service named `weir…`.

use super::document::defaults;
use super::renamed::{ADOPTED, IGNORED, RENAMED};

/// Variables that the CLI reads. They are not configuration keys.
pub(crate) const CLI_VARIABLES: [&str; 11] = [
    "WEIR_CONFIG",
    "WEIR_URL",
    "WEIR_SERVICE_URL",
    "WEIR_TOKEN",
    "WEIR_TOKEN_FILE",
    "WEIR_CLIENT_TLS_CA_FILE",
    "WEIR_CLIENT_TLS_CERT_FILE",
    "WEIR_CLIENT_TLS_KEY_FILE",
    "WEIR_SKIP_INIT",
    "WEIR_TOOLS_DIR",
    "WEIR_MAVEN_REPOSITORY",
];

/// Prefix of all of weir's variables.
const PREFIX: &str = "WEIR_";

/// Maximum edit distance at which a name counts as a misspelling.
const MAX_EDIT_DISTANCE: usize = 3;

/// Classification of an environment variable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum VariableKind {
    /// Sets the key with this path.
    Key(Vec<String>),
    /// A misspelled variable, with an error message phrased to follow its name.
    Misspelled(String),
    /// Not a configuration variable.
    Unrelated,
}

/// Classifies a variable by its name.
pub(super) fn classify(name: &str) -> VariableKind {
    let Some(rest) = name.strip_prefix(PREFIX).filter(|_| !CLI_VARIABLES.contains(&name)) else {
        return VariableKind::Unrelated;
    };
    let keys = keys();
    let former = RENAMED.map(|(section, former, _)| [section, former]).into_iter().chain([ADOPTED, IGNORED]);
    let former = Vec::from_iter(former.map(|path| path.map(str::to_owned).to_vec()));
    if let Some(path) = keys.iter().chain(&former).find(|path| variable_name(path) == name) {
        return VariableKind::Key(path.clone());
    }
    if is_kubernetes_variable(rest) {
        return VariableKind::Unrelated;
    }
    let section = rest.split('_').next().unwrap_or_default();
    if matches!(section, "EXTENSIONS" | "BINDINGS" | "PAYLOADS") {
        let section = section.to_ascii_lowercase();
        return VariableKind::Misspelled(format!(
            "is not a known variable: {section} can only be set in the configuration file or with \
                 --set"
        ));
    }
    let names: Vec<String> =
        keys.iter().map(|path| variable_name(path)).chain(CLI_VARIABLES.map(str::to_owned)).collect();
    // Catch keys without their section, such as `WEIR_DATA` by analogy with `--data`.
    let with_section =
        keys.iter().find(|path| variable_name(&path[1..]) == name).map(|path| variable_name(path));
    let near = || nearest(name, names.iter().map(String::as_str)).map(str::to_owned);
    if let Some(suggestion) = with_section.or_else(near) {
        return VariableKind::Misspelled(format!("is not a known variable; did you mean {suggestion}?"));
    }
    let section_names: Vec<&str> = names
        .iter()
        .filter(|name| name[PREFIX.len()..].starts_with(&format!("{section}_")))
        .map(String::as_str)
        .collect();
    if section_names.is_empty() || CLI_VARIABLES.iter().any(|name| name[PREFIX.len()..].starts_with(section))
    {
        return VariableKind::Unrelated;
    }
    VariableKind::Misspelled(format!("is not a known variable; expected one of {}", section_names.join(", ")))
}

/// Returns the names that have weir's prefix but are ignored.
pub fn foreign<'n>(names: impl Iterator<Item = &'n str>) -> Vec<&'n str> {
    let mut foreign: Vec<&str> = names
        .filter(|name| name.starts_with(PREFIX) && !CLI_VARIABLES.contains(name))
        .filter(|name| {
            !is_kubernetes_variable(&name[PREFIX.len()..]) && classify(name) == VariableKind::Unrelated
        })
        .collect();
    foreign.sort_unstable();
    foreign
}

/// Returns an error message if a name looks like a misspelling of one of the variables that a client command
/// `reads`.
pub fn misspelled_cli_variable(names: impl Iterator<Item = String>, reads: &[&str]) -> Option<String> {
    names.filter(|name| matches!(classify(name), VariableKind::Misspelled(_))).find_map(|name| {
        let nearest = nearest(&name, CLI_VARIABLES.into_iter())?;
        let is_read = reads.contains(&nearest);
        is_read.then(|| format!("{name} is not a known variable; did you mean {nearest}?"))
    })
}

/// Returns the known name closest to `name`, or `None` if none is close enough.
fn nearest<'k>(name: &str, known: impl Iterator<Item = &'k str>) -> Option<&'k str> {
    let (bases, known): (Vec<_>, Vec<_>) = known.partition(|known| is_variant_of(name, known));
    let known = known.into_iter().map(|known| (strsim::damerau_levenshtein(name, known), known));
    let (distance, nearest) = known.min_by_key(|(distance, _)| *distance)?;
    // `WEIR_TOKEN_ALICE` is a variant of `WEIR_TOKEN`, although it is only three edits from `WEIR_TOKEN_FILE`.
    let limit = if bases.is_empty() { MAX_EDIT_DISTANCE } else { 1 };
    let max_distance = (nearest.len() - PREFIX.len()).div_ceil(3).min(limit);
    (distance <= max_distance).then_some(nearest)
}

/// Returns whether `name` is a deliberate variant of `known`, such as `WEIR_TOKEN_A` or `WEIR_URL2`, rather
/// than a typo.
fn is_variant_of(name: &str, known: &str) -> bool {
    name.strip_prefix(known)
        .is_some_and(|suffix| suffix.starts_with(|first: char| first == '_' || first.is_ascii_digit()))
}

/// Returns every key that a variable can set.
fn keys() -> Vec<Vec<String>> {
    let sections = defaults();
    let section_keys = |(section, keys): (&String, &toml::Value)| -> Vec<Vec<String>> {
        let keys = keys.as_table().into_iter().flat_map(toml::Table::keys);
        keys.map(|key| vec![section.clone(), key.clone()]).collect()
    };
    let mut keys: Vec<Vec<String>> = sections.iter().flat_map(section_keys).collect();
    // This key has no default, so it is missing from the default table.
    keys.push(vec!["listing".to_owned(), "config".to_owned()]);
    keys
}

fn variable_name(path: &[String]) -> String {
    format!("{PREFIX}{}", path.join("_").replace('-', "_").to_ascii_uppercase())
}

/// Returns whether the name is one that Kubernetes sets in every container for a service: `…SERVICE_HOST`,
/// `…SERVICE_PORT`, `…SERVICE_PORT_HTTP`, `…PORT` or `…PORT_6650_TCP_ADDR`.
///
/// Source: Kubernetes, "Service: discovering services, environment variables".
fn is_kubernetes_variable(rest: &str) -> bool {
    let words: Vec<&str> = rest.split('_').collect();
    words.iter().enumerate().any(|(i, word)| match (*word, words.get(i + 1..)) {
        ("SERVICE", Some(["HOST"] | ["PORT", ..])) => true,
        ("PORT", Some([])) => true,
        ("PORT", Some([port, protocol, ..])) => {
            port.bytes().all(|b| b.is_ascii_digit()) && matches!(*protocol, "TCP" | "UDP" | "SCTP")
        }
        _ => false,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn assert_misspelled(name: &str, part: &str) {
        let VariableKind::Misspelled(reason) = classify(name) else {
            panic!("{name} is {:?}", classify(name))
        };
        assert!(reason.contains(part), "{name} {reason}");
    }

    #[test]
    fn every_key_has_a_variable() {
        let key = |name: &str| match classify(name) {
            VariableKind::Key(path) => path.join("."),
            other => panic!("{name} is {other:?}"),
        };
        assert_eq!(key("WEIR_LISTEN_TOKEN_FILE"), "listen.token-file");
        assert_eq!(key("WEIR_PLUGINS_NATIVE_SHA256"), "plugins.native-sha256");
        assert_eq!(key("WEIR_LISTING_CONFIG"), "listing.config");
        assert!(keys().len() > 40);
        keys()
            .iter()
            .for_each(|path| assert_eq!(classify(&variable_name(path)), VariableKind::Key(path.clone())));
    }

    #[test]
    fn misspelled_variable_gets_a_suggestion() {
        assert_misspelled("WEIR_LISTN_PULSAR", "did you mean WEIR_LISTEN_PULSAR?");
        assert_misspelled("WEIR_LISTEN_PULZAR", "did you mean WEIR_LISTEN_PULSAR?");
        assert_misspelled("WEIR_LIMITS_KEEPALIVE", "did you mean WEIR_LIMITS_KEEP_ALIVE?");
        assert_misspelled("WEIR_DATA", "did you mean WEIR_STORAGE_DATA?");
        assert_misspelled("WEIR_LOG_LEVEL", "expected one of WEIR_LOG_FILTER, WEIR_LOG_FORMAT");
        assert_misspelled("WEIR_ULR", "did you mean WEIR_URL?");
        assert_misspelled("WEIR_TOKEN_FIEL", "did you mean WEIR_TOKEN_FILE?");
        assert_misspelled("WEIR_TLS_CLIENT_CA", "WEIR_TLS_CLIENT_CA_FILE");
        assert_misspelled("WEIR_TOKENS", "did you mean WEIR_TOKEN?");
        assert_misspelled(
            "WEIR_EXTENSIONS_DEMO_A_DEADLINE",
            "extensions can only be set in the configuration file",
        );
        assert_misspelled("WEIR_BINDINGS", "bindings can only be set in the configuration file");
    }

    #[test]
    fn client_commands_check_only_the_variables_they_read() {
        let check = |names: &[&str], reads: &[&str]| {
            misspelled_cli_variable(names.iter().map(|name| (*name).to_owned()), reads)
        };
        let all = ["WEIR_URL", "WEIR_SERVICE_URL", "WEIR_TOKEN"];
        assert!(check(&["WEIR_ULR", "HOME"], &all).unwrap().contains("did you mean WEIR_URL?"));
        assert_eq!(check(&["WEIR_LISTN_PULSAR", "WEIR_LISTEN_PULSAR", "WEIR_URL", "WEIR_CONFG"], &all), None);
        assert_eq!(check(&["WEIR_ULR"], &["WEIR_SERVICE_URL", "WEIR_TOKEN"]), None, "--url was given");
        assert!(check(&["WEIR_ULR", "WEIR_TOKENS"], &["WEIR_TOKEN"]).unwrap().contains("WEIR_TOKEN?"));
        assert_eq!(check(&["WEIR_TOKEN_A", "WEIR_URL2", "WEIR_URL_2", "WEIR_SERVICE_URL1"], &all), None);
    }

    #[test]
    fn unrelated_variables_are_ignored() {
        for name in [
            "HOME",
            "WEIR_TOKEN",
            "WEIR_TOKEN_A",
            "WEIR_TOKEN_ALICE",
            "WEIR_TOKEN_FILE",
            "WEIR_CLIENT_TLS_CERT_FILE",
            "WEIR_URL2",
            "WEIR_OTHER_THING",
            "WEIR_BIN",
            "WEIR_TESTS_CLUSTER",
        ] {
            assert_eq!(classify(name), VariableKind::Unrelated, "{name}");
        }
        // Set by Kubernetes for services named weir, weir-listen and weir-broker.
        let kubernetes = [
            "WEIR_SERVICE_HOST",
            "WEIR_SERVICE_PORT",
            "WEIR_SERVICE_PORT_HTTP",
            "WEIR_PORT",
            "WEIR_PORT_6650_TCP",
            "WEIR_LISTEN_SERVICE_HOST",
            "WEIR_LISTEN_PORT",
            "WEIR_BROKER_PORT_6650_TCP_ADDR",
        ];
        for name in kubernetes {
            assert_eq!(classify(name), VariableKind::Unrelated, "{name}");
        }
        let all = kubernetes.into_iter().chain(["WEIR_URL", "WEIR_BIN", "HOME"]);
        assert_eq!(foreign(all), ["WEIR_BIN"]);
    }
}
