//! The values of literals. A double keeps its digits, which the parser rounds, because a decimal in a message is
//! compared with them.

use std::cmp::Ordering;
use std::collections::HashMap;
use std::sync::LazyLock;

use cel::IdedExpr;
use cel::common::ast::{EntryExpr, Expr, LiteralValue};
use cel::common::types::{CelList, CelMap, CelMapKey};
use cel::common::value::Val;
use regex_lite::Regex;

use super::tree::{literal, string_literal};
use crate::functions::plain_order;
use crate::moment::starts_with_date;
use crate::value::{self, Digits, Note, Origin, noted};

/// For the bits of each positive double in an expression, how it is written, or `None` if that varies.
#[derive(Default)]
pub(super) struct Literals(HashMap<u64, Option<String>>);

impl Literals {
    pub(super) fn of(expression: &str) -> Self {
        static DOUBLE: LazyLock<Regex> = LazyLock::new(|| {
            Regex::new(r"[0-9]*\.[0-9]+([eE][+-]?[0-9]+)?|[0-9]+[eE][+-]?[0-9]+")
                .expect("the pattern is valid")
        });
        let mut written = HashMap::new();
        for number in DOUBLE.find_iter(expression).map(|found| found.as_str()) {
            let bits = number.parse().map_or(0, f64::to_bits);
            let known = written.entry(bits).or_insert_with(|| Some(number.to_owned()));
            known.take_if(|known| Digits::new(known) != Digits::new(number));
        }
        Self(written)
    }

    /// Returns the value of a literal, or of a list or map of such values. A map's keys must be distinct, and all strings or
    /// all integers. The library checks any others.
    pub(super) fn constant(&self, expr: &Expr) -> Option<Box<dyn Val>> {
        match expr {
            Expr::Literal(literal) => Some(self.value(literal)),
            Expr::List(list) if list.optional_indices.is_empty() => {
                let items = list.elements.iter().map(|item| self.constant(&item.expr));
                Some(Box::new(CelList::from(items.collect::<Option<Vec<_>>>()?)))
            }
            Expr::Map(map) => {
                let (mut entries, mut first) = (HashMap::new(), None);
                for entry in &map.entries {
                    let EntryExpr::MapEntry(entry) = &entry.expr else { return None };
                    literal_order(first.get_or_insert(&entry.key), &entry.key)?;
                    let key = CelMapKey::try_from(self.constant(&entry.key.expr)?).ok()?;
                    if entry.optional || entries.insert(key, self.constant(&entry.value.expr)?).is_some() {
                        return None;
                    }
                }
                Some(Box::new(CelMap::from(entries)))
            }
            _ => None,
        }
    }

    pub(super) fn value(&self, literal: &LiteralValue) -> Box<dyn Val> {
        let plain = literal.to_val().into_owned();
        let digits = value::double(&*plain).and_then(|number| {
            let sign = if number < 0.0 { "-" } else { "" };
            Some(Digits::new(&format!("{sign}{}", self.0.get(&number.abs().to_bits())?.as_ref()?)))
        });
        match digits {
            Some(digits) => noted(plain, Note::Exact(digits, Origin::Literal)),
            None => plain,
        }
    }
}

fn literal_order(left: &IdedExpr, right: &IdedExpr) -> Option<Ordering> {
    plain_order(&*literal(left)?.to_val(), &*literal(right)?.to_val())
}

/// Sorts a list whose items are all literal strings, or all literal integers. Returns whether it is one.
pub(super) fn sort(node: &mut IdedExpr) -> bool {
    let Expr::List(list) = &mut node.expr else { return false };
    let is_sortable = list.optional_indices.is_empty()
        // A time can equal one that is written in another way.
        && !list.elements.iter().filter_map(string_literal).any(|text| starts_with_date(text) && text.contains(':'))
        && list.elements.iter().all(|item| literal_order(item, &list.elements[0]).is_some());
    if is_sortable {
        list.elements.sort_by(|left, right| literal_order(left, right).unwrap_or(Ordering::Equal));
    }
    is_sortable
}
