//! The top-level branches of a pattern, each of which can start with a domain.

use regex_syntax::ast::{self, Ast};
use weir_types::Domain;

/// A class without members. A branch that starts with it matches nothing, but its flags still apply to later branches.
const NOTHING: &str = "[a&&b]";

/// One alternative of a pattern.
#[derive(Debug)]
pub(crate) struct Branch {
    /// Its own domain, or else that of the first branch.
    pub(super) domain: Option<Domain>,
    /// The text after the domain.
    pub(super) expression: String,
}

/// Splits a pattern. An invalid expression is one branch.
///
/// # Errors
/// Fails if the first branch has an unknown domain.
pub(crate) fn split(pattern: &str) -> Result<Vec<Branch>, String> {
    let (first_domain, rest) =
        strip_domain(pattern).map_or((None, pattern), |(domain, rest)| (Some(domain), rest));
    let parsed = ast::parse::Parser::new().parse(rest);
    let Ok(Ast::Alternation(alternation)) = &parsed else {
        return check_first(vec![Branch { domain: first_domain, expression: rest.to_owned() }]);
    };
    let mut branches = Vec::new();
    let mut start = 0;
    for (index, tree) in alternation.asts.iter().enumerate() {
        let end = tree.span().end.offset;
        let text = &rest[start..end];
        let own =
            strip_domain(text).filter(|(_, after)| index > 0 && has_literal_to(tree, end - after.len()));
        let (domain, expression) = own.map_or((first_domain, text), |(domain, after)| (Some(domain), after));
        branches.push(Branch { domain, expression: expression.to_owned() });
        start = end + "|".len();
    }
    check_first(branches)
}

/// Returns the expression in which only the wanted branches can match.
pub(crate) fn join(branches: &[Branch], is_wanted: impl Fn(usize, &Branch) -> bool) -> String {
    let text = |(index, branch): (usize, &Branch)| {
        format!("{}{}", if is_wanted(index, branch) { "" } else { NOTHING }, branch.expression)
    };
    Vec::from_iter(branches.iter().enumerate().map(text)).join("|")
}

fn strip_domain(text: &str) -> Option<(Domain, &str)> {
    match text.trim_prefix('^').split_once("://")? {
        ("persistent", rest) => Some((Domain::Persistent, rest)),
        ("non-persistent", rest) => Some((Domain::NonPersistent, rest)),
        _ => None,
    }
}

/// Returns whether a character that is not repeated ends at this offset. In `persistent://?`, the last slash is no domain's.
fn has_literal_to(branch: &Ast, offset: usize) -> bool {
    let Ast::Concat(concat) = branch else { return false };
    concat.asts.iter().any(|item| matches!(item, Ast::Literal(it) if it.span.end.offset == offset))
}

fn check_first(branches: Vec<Branch>) -> Result<Vec<Branch>, String> {
    let first = branches.first().filter(|first| first.domain.is_none());
    match first.and_then(|first| first.expression.trim_start_matches('^').split_once("://")) {
        Some((other, _)) => Err(format!(
            "its domain is {other:?}; start a branch with persistent:// or non-persistent:// as plain text, outside any \
                 parentheses, or with neither to cover both"
        )),
        None => Ok(branches),
    }
}
