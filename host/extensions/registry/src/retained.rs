//! The choice among the retained versions of a class or table.

use weir_model::build_label;

/// Number of hex digits from which a part of a SHA-256 names a version.
const MIN_DIGITS: usize = 8;

/// Returns the index of the one version that `wanted` names: by its label, its declared version or its SHA-256.
/// `versions` has the last two of each.
///
/// # Errors
/// Says that none or several have that name, and lists the labels.
pub fn find_version(versions: &[(&str, &str)], wanted: &str) -> Result<usize, String> {
    let labels = Vec::from_iter(versions.iter().map(|(version, sha256)| build_label(version, sha256)));
    let is_named = |index: &usize| {
        let (version, sha256) = versions[*index];
        labels[*index] == wanted
            || (!version.is_empty() && version == wanted)
            || (wanted.len() >= MIN_DIGITS && sha256.starts_with(wanted))
    };
    let problem = match Vec::from_iter((0..versions.len()).filter(is_named))[..] {
        [index] => return Ok(index),
        [] => "no such version is retained",
        _ => "several versions have that name",
    };
    Err(format!("{problem}; choose one of {}", labels.join(", ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_must_select_exactly_one_version() {
        let versions = [("2", "aaaaaaaa11"), ("1", "bbbbbbbb22"), ("1", "cccccccc33"), ("", "dddddddd44")];
        let found = ["2", "1+cccccccc", "bbbbbbbb22", "dddddddd", "1", "a", ""]
            .map(|name| find_version(&versions, name).ok());
        assert_eq!(found, [Some(0), Some(2), Some(1), Some(3), None, None, None]);
    }
}
