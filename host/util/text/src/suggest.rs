//! Suggestions for misspelled names.

/// Returns the known name that is closest to a misspelled one.
pub fn nearest<'k>(unknown: &str, known: &[&'k str]) -> Option<&'k str> {
    let distance = |name: &str| strsim::damerau_levenshtein(unknown, name);
    let best = known.iter().copied().min_by_key(|name| distance(name));
    // A suggestion that differs in more than half its length is unhelpful.
    best.filter(|best| distance(best) <= best.len().div_ceil(2))
}

/// Returns whether two different names are probably meant as the same. Numbered ones, such as `phone2`, are not.
pub fn is_misspelling(one: &str, other: &str) -> bool {
    let [one, other] = [one, other].map(|name| name.to_lowercase().replace(['_', '-'], ""));
    let [stem, other_stem] = [&one, &other].map(|name| name.replace(|c: char| c.is_ascii_digit(), ""));
    // Two slips turn `password` into `passport`.
    let slips = match one.len().min(other.len()) {
        0..4 => 0,
        4..12 => 1,
        _ => 2,
    };
    one == other
        || (stem != other_stem
            && one.len().abs_diff(other.len()) <= slips
            && strsim::osa_distance(&one, &other) <= slips)
}
