//! Remedies in error texts. The internal crates name the server's commands and keys, which a library does not have.

use std::borrow::Cow;
use std::sync::LazyLock;

use regex::Regex;

/// Each pattern of the server's wording, with its replacement.
const REMEDIES: &[(&str, &str)] = &[
    (r"set plugins\.hash-key-file, or for weir try, --hash-key-file", "set it with Builder::hash_key"),
    (r"add `grants = .*? (restart the server|reload it with SIGHUP)", "call Builder::grant_clock"),
    (r"set descriptor-set and .*? configuration file", "call Chain::protobuf"),
    (r"set byte-order .*? configuration file", "call Chain::big_endian or Chain::little_endian"),
    (r"the required binding chain-[0-9]+", "an earlier step"),
    (r"pass TableFile::(format|encoding) ", "call TableFile::$1 with "),
    (r"`weir table put [^`]*`", "Host::put_table"),
    (r"that `weir message peek` shows", "of the schema"),
    (r"run weir extension register FILE --force .*?force=true", "register it with Artifact::force"),
    (r"run weir extension (remove|rollback)", "call Host::$1"),
    (r" \(weir (extension|filter) [^)]*\)", ""),
    (r" \((see |their part of )?(plugins|listing)\.[a-z-]+\)", ""),
    (r"plugins\.max-artifact-size", "the limit on the size of a file"),
];

/// Returns a text that names the library's methods.
pub(crate) fn for_library(mut text: String) -> String {
    static PATTERNS: LazyLock<Vec<Regex>> = LazyLock::new(|| {
        REMEDIES.iter().map(|(pattern, _)| Regex::new(pattern).expect("the patterns are valid")).collect()
    });
    for (pattern, (_, replacement)) in PATTERNS.iter().zip(REMEDIES) {
        if let Cow::Owned(replaced) = pattern.replace_all(&text, *replacement) {
            text = replaced;
        }
    }
    text
}

/// Replaces the options of `weir table put` in a text about a table.
pub(crate) fn for_table(text: String) -> String {
    let options = ["columns", "encoding", "force", "format"];
    for_library(
        options
            .iter()
            .fold(text, |text, name| text.replace(&format!("--{name}"), &format!("TableFile::{name}"))),
    )
}
