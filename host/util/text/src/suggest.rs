//! Suggestions for misspelled names.

/// Returns the known name that is closest to a misspelled one.
pub fn nearest<'k>(unknown: &str, known: &[&'k str]) -> Option<&'k str> {
    let distance = |name: &str| strsim::damerau_levenshtein(unknown, name);
    let best = known.iter().copied().min_by_key(|name| distance(name));
    // A suggestion that differs in more than half its length is unhelpful.
    best.filter(|best| distance(best) <= best.len().div_ceil(2))
}
