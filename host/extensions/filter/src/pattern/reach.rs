//! Whether a regular expression can match any topic name without its domain.
//!
//! The expression is run on the states of an automaton for `TENANT/NAMESPACE/TOPIC`. A local name that starts with a slash
//! is legal, but disregarded: it would excuse `a/b/*`.

use regex_syntax::hir::{Class, Hir, HirKind, Look};
use weir_types::names::is_namespace_character;

/// The automaton has two states for each part of a name: before its first character, and after that.
const STATES: usize = 6;
const LAST: usize = STATES - 1;

/// For each state, the bits of the states to which an expression can lead from there.
#[derive(Clone, Copy)]
struct Moves([u8; STATES]);

impl Moves {
    const NONE: Self = Self([0; STATES]);
    const STAY: Self = Self([1, 1 << 1, 1 << 2, 1 << 3, 1 << 4, 1 << LAST]);
    const SLASH: Self = Self([0, 1 << 2, 0, 1 << 4, 0, 1 << LAST]);
    /// A character that a tenant or namespace can have.
    const PLAIN: Self = Self([1 << 1, 1 << 1, 1 << 3, 1 << 3, 1 << LAST, 1 << LAST]);
    const OTHER: Self = Self([0, 0, 0, 0, 1 << LAST, 1 << LAST]);

    fn or(self, other: Self) -> Self {
        Self(std::array::from_fn(|state| self.0[state] | other.0[state]))
    }

    fn then(self, next: Self) -> Self {
        Self(self.0.map(|bits| {
            (0..STATES).filter(|state| bits & (1 << state) != 0).fold(0, |all, it| all | next.0[it])
        }))
    }

    /// The moves of one character in this range. All that are not ASCII are alike.
    fn of_range(start: u32, end: u32) -> Self {
        let of_character = |code| match char::from_u32(code) {
            Some('/') => Self::SLASH,
            Some(c) if is_namespace_character(c) => Self::PLAIN,
            _ => Self::OTHER,
        };
        (start.min(0x80)..=end.min(0x80)).map(of_character).fold(Self::NONE, Self::or)
    }

    fn of(expression: &Hir) -> Self {
        match expression.kind() {
            HirKind::Look(Look::Start) => Self([1, 0, 0, 0, 0, 0]),
            HirKind::Look(Look::End) => Self([0, 0, 0, 0, 0, 1 << LAST]),
            HirKind::Empty | HirKind::Look(_) => Self::STAY,
            HirKind::Literal(literal) => literal
                .0
                .iter()
                .map(|byte| Self::of_range((*byte).into(), (*byte).into()))
                .fold(Self::STAY, Self::then),
            HirKind::Class(Class::Unicode(class)) => class
                .iter()
                .map(|it| Self::of_range(it.start().into(), it.end().into()))
                .fold(Self::NONE, Self::or),
            HirKind::Class(Class::Bytes(class)) => class
                .iter()
                .map(|it| Self::of_range(it.start().into(), it.end().into()))
                .fold(Self::NONE, Self::or),
            HirKind::Capture(capture) => Self::of(&capture.sub),
            HirKind::Concat(parts) => parts.iter().map(Self::of).fold(Self::STAY, Self::then),
            HirKind::Alternation(parts) => parts.iter().map(Self::of).fold(Self::NONE, Self::or),
            HirKind::Repetition(repetition) => {
                // No move leads back, so more repetitions than states change nothing.
                let [min, max] =
                    [repetition.min, repetition.max.unwrap_or(u32::MAX)].map(|it| STATES.min(it as usize));
                let once = Self::of(&repetition.sub);
                let repeated = std::iter::successors(Some(Self::STAY), |moves| Some(moves.then(once)));
                repeated.take(max + 1).skip(min).fold(Self::NONE, Self::or)
            }
        }
    }
}

/// Returns `false` if the expression certainly matches no name.
pub(super) fn may_match_a_topic(expression: &Hir) -> bool {
    Moves::of(expression).0[0] & (1 << LAST) != 0
}

/// Returns whether the expression is written for partitions, as `orders-partition-.*` is. A binding never sees their names.
pub(super) fn names_partitions(expression: &Hir) -> bool {
    match expression.kind() {
        HirKind::Literal(literal) => {
            let digits = literal.0.iter().rev().take_while(|byte| byte.is_ascii_digit()).count();
            literal.0[..literal.0.len() - digits].ends_with(b"-partition-")
        }
        HirKind::Concat(parts) => parts.iter().rfind(|part| has_text(part)).is_some_and(names_partitions),
        HirKind::Capture(capture) => names_partitions(&capture.sub),
        _ => false,
    }
}

/// Returns whether the expression has a literal other than digits, or a class without one.
fn has_text(expression: &Hir) -> bool {
    match expression.kind() {
        HirKind::Literal(literal) => !literal.0.iter().all(u8::is_ascii_digit),
        HirKind::Class(Class::Unicode(class)) => !class.iter().any(|it| it.start() <= '9' && '0' <= it.end()),
        other => other.subs().iter().any(has_text),
    }
}
