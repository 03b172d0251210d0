//! The digits of double literals, which the parser rounds. A decimal in a message is compared with them.

use std::collections::HashMap;
use std::sync::LazyLock;

use cel::common::ast::LiteralValue;
use cel::common::value::Val;
use regex_lite::Regex;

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
