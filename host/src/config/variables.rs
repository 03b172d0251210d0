//! Environment variables that set configuration keys: `WEIR_LISTEN_TOKEN_FILE` sets `listen.token-file`.
//!
//! A variable that looks like a misspelling of a known one is an error, like an unknown key in the file.
//! Other `WEIR_` variables are ignored: tests and supervisors use that prefix, and Kubernetes sets some for
//! each service named `weir…`.

use super::load::defaults;

/// Variables that the CLI reads. They are not configuration keys.
pub(crate) const COMMAND_LINE: [&str; 4] = ["WEIR_CONFIG", "WEIR_URL", "WEIR_SERVICE_URL", "WEIR_TOKEN"];

/// Prefix of all of weir's variables.
const PREFIX: &str = "WEIR_";

/// Maximum edit distance at which a name counts as a misspelling.
const MOST_SLIPS: usize = 3;

/// Classification of an environment variable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Variable {
    /// Sets the key with this path.
    Key(Vec<String>),
    /// A misspelled variable, with an error message phrased to follow its name.
    Mistaken(String),
    /// Not a configuration variable.
    Foreign,
}

/// Classifies a variable by its name.
pub(super) fn of(name: &str) -> Variable {
    let Some(rest) = name.strip_prefix(PREFIX).filter(|_| !COMMAND_LINE.contains(&name)) else {
        return Variable::Foreign;
    };
    let keys = keys();
    if let Some(path) = keys.iter().find(|path| name_of(path) == name) {
        return Variable::Key(path.clone());
    }
    if is_of_kubernetes(rest) {
        return Variable::Foreign;
    }
    let section = rest.split('_').next().unwrap_or_default();
    if matches!(section, "EXTENSIONS" | "BINDINGS") {
        let section = section.to_ascii_lowercase();
        return Variable::Mistaken(format!(
            "is not a known variable: {section} can only be set in the configuration file or with \
                 --set"
        ));
    }
    let names: Vec<String> =
        keys.iter().map(|path| name_of(path)).chain(COMMAND_LINE.map(str::to_owned)).collect();
    // Catch keys without their section, such as `WEIR_DATA` by analogy with `--data`.
    let of_key = keys.iter().find(|path| name_of(&path[1..]) == name).map(|path| name_of(path));
    let near = || nearest(name, names.iter().map(String::as_str)).map(str::to_owned);
    if let Some(meant) = of_key.or_else(near) {
        return Variable::Mistaken(format!("is not a known variable; did you mean {meant}?"));
    }
    let of_section: Vec<&str> = names
        .iter()
        .filter(|name| name[PREFIX.len()..].starts_with(&format!("{section}_")))
        .map(String::as_str)
        .collect();
    match of_section[..] {
        _ if COMMAND_LINE.iter().any(|name| name[PREFIX.len()..].starts_with(section)) => Variable::Foreign,
        [] => Variable::Foreign,
        _ => {
            Variable::Mistaken(format!("is not a known variable; expected one of {}", of_section.join(", ")))
        }
    }
}

/// Returns the names that have weir's prefix but are ignored.
pub(crate) fn foreign<'n>(names: impl Iterator<Item = &'n str>) -> Vec<&'n str> {
    let mut foreign: Vec<&str> = names
        .filter(|name| name.starts_with(PREFIX) && !COMMAND_LINE.contains(name))
        .filter(|name| !is_of_kubernetes(&name[PREFIX.len()..]) && of(name) == Variable::Foreign)
        .collect();
    foreign.sort_unstable();
    foreign
}

/// Returns an error message if a name looks like a misspelling of one of the variables that a client command
/// `reads`.
pub(crate) fn mistaken_for_the_command_line(
    names: impl Iterator<Item = String>,
    reads: &[&str],
) -> Option<String> {
    names.filter(|name| matches!(of(name), Variable::Mistaken(_))).find_map(|name| {
        let nearest = nearest(&name, COMMAND_LINE.into_iter())?;
        let meant = reads.contains(&nearest);
        meant.then(|| format!("{name} is not a known variable; did you mean {nearest}?"))
    })
}

/// Returns the known name closest to `name`, or `None` if none is close enough.
fn nearest<'k>(name: &str, known: impl Iterator<Item = &'k str>) -> Option<&'k str> {
    let known = known.filter(|known| !is_one_of_several(name, known));
    let known = known.map(|known| (strsim::damerau_levenshtein(name, known), known));
    let (distance, nearest) = known.min_by_key(|(distance, _)| *distance)?;
    let most = (nearest.len() - PREFIX.len()).div_ceil(3).min(MOST_SLIPS);
    (distance <= most).then_some(nearest)
}

/// Returns whether `name` is a deliberate variant of `known`, such as `WEIR_TOKEN_A` or `WEIR_URL2`, rather
/// than a typo.
fn is_one_of_several(name: &str, known: &str) -> bool {
    name.strip_prefix(known)
        .is_some_and(|more| more.starts_with(|first: char| first == '_' || first.is_ascii_digit()))
}

/// Returns every key that a variable can set.
fn keys() -> Vec<Vec<String>> {
    let sections = defaults();
    let of = |(section, keys): (&String, &toml::Value)| -> Vec<Vec<String>> {
        let keys = keys.as_table().into_iter().flat_map(toml::Table::keys);
        keys.map(|key| vec![section.clone(), key.clone()]).collect()
    };
    let mut keys: Vec<Vec<String>> = sections.iter().flat_map(of).collect();
    // This key has no default, so it is missing from the default table.
    keys.push(vec!["listing".to_owned(), "config".to_owned()]);
    keys
}

fn name_of(path: &[String]) -> String {
    format!("{PREFIX}{}", path.join("_").replace('-', "_").to_ascii_uppercase())
}

/// Returns whether the name is one that Kubernetes sets in every container for a service: `…SERVICE_HOST`,
/// `…SERVICE_PORT`, `…SERVICE_PORT_HTTP`, `…PORT` or `…PORT_6650_TCP_ADDR`.
///
/// Source: Kubernetes, "Service: discovering services, environment variables".
fn is_of_kubernetes(rest: &str) -> bool {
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
    fn mistaken(name: &str, part: &str) {
        let Variable::Mistaken(reason) = of(name) else { panic!("{name} is {:?}", of(name)) };
        assert!(reason.contains(part), "{name} {reason}");
    }

    #[test]
    fn every_key_has_a_variable() {
        let key = |name: &str| match of(name) {
            Variable::Key(path) => path.join("."),
            other => panic!("{name} is {other:?}"),
        };
        assert_eq!(key("WEIR_LISTEN_TOKEN_FILE"), "listen.token-file");
        assert_eq!(key("WEIR_PLUGINS_NATIVE_SHA256"), "plugins.native-sha256");
        assert_eq!(key("WEIR_LISTING_CONFIG"), "listing.config");
        assert!(keys().len() > 40);
        keys().iter().for_each(|path| assert_eq!(of(&name_of(path)), Variable::Key(path.clone())));
    }

    #[test]
    fn misspelled_variable_gets_a_suggestion() {
        mistaken("WEIR_LISTN_PULSAR", "did you mean WEIR_LISTEN_PULSAR?");
        mistaken("WEIR_LISTEN_PULZAR", "did you mean WEIR_LISTEN_PULSAR?");
        mistaken("WEIR_LIMITS_KEEPALIVE", "did you mean WEIR_LIMITS_KEEP_ALIVE?");
        mistaken("WEIR_DATA", "did you mean WEIR_STORAGE_DATA?");
        mistaken("WEIR_LOG_LEVEL", "expected one of WEIR_LOG_FILTER, WEIR_LOG_FORMAT");
        mistaken("WEIR_ULR", "did you mean WEIR_URL?");
        mistaken("WEIR_TOKENS", "did you mean WEIR_TOKEN?");
        mistaken("WEIR_EXTENSIONS_DEMO_A_DEADLINE", "extensions can only be set in the configuration file");
        mistaken("WEIR_BINDINGS", "bindings can only be set in the configuration file");
    }

    #[test]
    fn client_commands_check_only_the_variables_they_read() {
        let said = |names: &[&str], reads: &[&str]| {
            mistaken_for_the_command_line(names.iter().map(|name| (*name).to_owned()), reads)
        };
        let all = ["WEIR_URL", "WEIR_SERVICE_URL", "WEIR_TOKEN"];
        assert!(said(&["WEIR_ULR", "HOME"], &all).unwrap().contains("did you mean WEIR_URL?"));
        assert_eq!(said(&["WEIR_LISTN_PULSAR", "WEIR_LISTEN_PULSAR", "WEIR_URL", "WEIR_CONFG"], &all), None);
        assert_eq!(said(&["WEIR_ULR"], &["WEIR_SERVICE_URL", "WEIR_TOKEN"]), None, "--url was given");
        assert!(said(&["WEIR_ULR", "WEIR_TOKENS"], &["WEIR_TOKEN"]).unwrap().contains("WEIR_TOKEN?"));
        assert_eq!(said(&["WEIR_TOKEN_A", "WEIR_URL2", "WEIR_URL_2", "WEIR_SERVICE_URL1"], &all), None);
    }

    #[test]
    fn unrelated_variables_are_ignored() {
        for name in [
            "HOME",
            "WEIR_TOKEN",
            "WEIR_TOKEN_A",
            "WEIR_URL2",
            "WEIR_OTHER_THING",
            "WEIR_BIN",
            "WEIR_TESTS_SKIP",
        ] {
            assert_eq!(of(name), Variable::Foreign, "{name}");
        }
        // Set by Kubernetes for services named weir, weir-listen and weir-broker.
        let of_kubernetes = [
            "WEIR_SERVICE_HOST",
            "WEIR_SERVICE_PORT",
            "WEIR_SERVICE_PORT_HTTP",
            "WEIR_PORT",
            "WEIR_PORT_6650_TCP",
            "WEIR_LISTEN_SERVICE_HOST",
            "WEIR_LISTEN_PORT",
            "WEIR_BROKER_PORT_6650_TCP_ADDR",
        ];
        for name in of_kubernetes {
            assert_eq!(of(name), Variable::Foreign, "{name}");
        }
        let all = of_kubernetes.into_iter().chain(["WEIR_URL", "WEIR_BIN", "HOME"]);
        assert_eq!(foreign(all), ["WEIR_BIN"]);
    }
}
