//! Literals that are legal, but probably meant as something else.

use cel::IdedExpr;
use cel::common::ast::{CallExpr, Expr, LiteralValue, operators};

use crate::rewrite::tree::{literal, string_literal, variable};

/// Digits of this length are more likely a date than an amount, and dates are in the same order as text.
const DATE_DIGITS: usize = 8;

/// Returns how a literal of a call is read, and the remedy.
pub(crate) fn advice(call: &CallExpr) -> Option<String> {
    use operators::{GREATER, GREATER_EQUALS, LESS, LESS_EQUALS, SUBSTRACT};
    match (call.func_name.as_str(), &call.args[..]) {
        (LESS | LESS_EQUALS | GREATER | GREATER_EQUALS, operands) => {
            let text = operands.iter().filter_map(string_literal).find(|text| is_amount(text))?;
            Some(format!(
                "{text:?} is compared as text, in which \"10\" is less than \"9\"; remove the quotes, and convert a string \
                 with int(…) or double(…)"
            ))
        }
        ("matches", [.., pattern]) if string_literal(pattern)?.contains('\u{8}') => Some(
            r#"\b in a string is a backspace; for a word boundary, write a raw string, as in r"\bword\b""#
                .to_owned(),
        ),
        (SUBSTRACT, [IdedExpr { expr: Expr::Call(first), .. }, day]) if first.func_name == SUBSTRACT => {
            let [year, month] = &first.args[..] else { return None };
            let [Some(year @ 1900..=2200), Some(month @ 1..=12), Some(day @ 1..=31)] =
                [year, month, day].map(integer)
            else {
                return None;
            };
            let date = format!("{year}-{month:02}-{day:02}");
            Some(format!("{date} is the number {}; put a date in quotes, as in {date:?}", year - month - day))
        }
        (SUBSTRACT, [IdedExpr { expr: Expr::Select(first), .. }, second]) => {
            let name = variable(second)
                .filter(|name| ["key", "producer", "role", "subscription", "topic"].contains(name))?;
            let name = format!("{}-{name}", first.field);
            Some(format!(
                "{name} is read as a subtraction; for a name with a hyphen, write [{name:?}] without the dot"
            ))
        }
        _ => None,
    }
}

/// Leading zeros show that the width is fixed.
fn is_amount(text: &str) -> bool {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    (1..DATE_DIGITS).contains(&whole.len())
        && (whole == "0" || !whole.starts_with('0'))
        && whole.bytes().chain(fraction.bytes()).all(|byte| byte.is_ascii_digit())
}

fn integer(node: &IdedExpr) -> Option<i64> {
    if let LiteralValue::Int(number) = literal(node)? { Some(*number.inner()) } else { None }
}
