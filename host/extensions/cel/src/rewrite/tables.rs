//! Lookups in tables. `table(name)` is not a value, so an expression can neither iterate over a table nor copy it.
//! Nor is a row, so that every column that it reads is declared.

use cel::IdedExpr;
use cel::common::ast::{CallExpr, Expr, operators};
use weir_table::{TableName, column_name};

use super::tree::{call, string, string_literal};
use super::{Invalid, Rewriter, Rewritten};
use crate::check::StaticType;
use crate::functions;

/// The error for any other use of `table`.
pub(super) const USAGE: &str = "write key in table(\"name\"), table(\"name\")[key].column or table(\"name\")[?key].column, with literal names";

/// Returns the name in `table("name")`.
fn table_name(node: &IdedExpr) -> Option<&str> {
    match &node.expr {
        Expr::Call(CallExpr { func_name, target: None, args }) if func_name == "table" && args.len() == 1 => {
            string_literal(&args[0])
        }
        _ => None,
    }
}

/// Splits a lookup of a row into its function, its table and its key.
fn row_lookup(expr: &Expr) -> Option<(&'static str, &str, &IdedExpr)> {
    let Expr::Call(CallExpr { func_name, args, .. }) = expr else { return None };
    match (func_name.as_str(), &args[..]) {
        (operators::IN, [key, table]) => Some((functions::TABLE_HAS, table_name(table)?, key)),
        (operators::INDEX, [table, key]) => Some((functions::TABLE_ROW, table_name(table)?, key)),
        (operators::OPT_INDEX, [table, key]) => {
            Some((functions::OPTIONAL_TABLE_ROW, table_name(table)?, key))
        }
        _ => None,
    }
}

/// Splits the selection of a literal name into its function, its operand and the name.
fn selection(expr: &Expr) -> Option<(&'static str, &Expr, &str)> {
    match expr {
        Expr::Select(select) if select.test => Some((functions::HAS, &select.operand.expr, &select.field)),
        _ => super::tree::named_field(expr).map(|(operand, name, is_optional)| {
            (if is_optional { functions::OPTIONAL_LOOKUP } else { functions::LOOKUP }, operand, name)
        }),
    }
}

impl Rewriter {
    /// Replaces a lookup in a table, together with the selection of a column. Returns `None` for other expressions.
    pub(super) fn table(&mut self, expr: &Expr) -> Option<Rewritten> {
        if let Expr::Call(CallExpr { func_name, target: Some(row), args }) = expr
            && let Some((functions::OPTIONAL_TABLE_ROW, name, key)) = row_lookup(&row.expr)
            && func_name == "hasValue"
            && args.is_empty()
        {
            return Some(
                self.table_call((functions::TABLE_HAS, name, key), None).map(|call| (call, StaticType::Bool)),
            );
        }
        match row_lookup(expr) {
            Some(lookup @ (functions::TABLE_HAS, ..)) => {
                return Some(self.table_call(lookup, None).map(|call| (call, StaticType::Bool)));
            }
            Some(_) => return Some(Err(USAGE.into())),
            None => {}
        }
        let (function, operand, column) = selection(expr)?;
        let (lookup, column) =
            (row_lookup(operand).filter(|it| it.0 != functions::TABLE_HAS)?, column_name(column));
        let static_type = if function == functions::HAS { StaticType::Bool } else { StaticType::Unknown };
        self.program.selected_names.insert(column.clone());
        Some(
            self.table_call(lookup, Some(&column))
                .map(|row| (call(function, [row, string(column)]), static_type)),
        )
    }

    /// Even a column that is only tested for is declared, because a misspelled one would reject every message.
    fn table_call(
        &mut self,
        (function, name, key): (&str, &str, &IdedExpr),
        column: Option<&str>,
    ) -> Result<Expr, Invalid> {
        let columns = self.program.tables.entry(TableName::new(name)?).or_default();
        columns.extend(column.map(str::to_owned));
        let mut key = key.clone();
        self.steps += 4;
        if !matches!(
            self.visit(&mut key)?,
            StaticType::Text | StaticType::Number | StaticType::Time | StaticType::Unknown
        ) {
            return Err("a table's key must be a string or an integer, a decimal or a time".into());
        }
        Ok(call(
            function,
            [string(name.to_owned()), key.expr].into_iter().chain(column.map(|it| string(it.to_owned()))),
        ))
    }
}
