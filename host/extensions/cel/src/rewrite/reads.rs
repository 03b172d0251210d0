//! Variables, and reads from the message by literal names.

use cel::common::ast::{CallExpr, Expr, operators};
use cel::common::types::CelType;
use weir_types::Field;

use super::tree::{named_field, string_literal, variable};
use super::{ACCUMULATOR, MAX_DEPTH, Rewriter, Rewritten, Use, too_deep};
use crate::budget::BYTES_PER_STEP;
use crate::check::{self, StaticType, TYPE_NAMES, VARIABLES};
use crate::program::{Access, Source};

impl Rewriter {
    /// Replaces a read of `payload`, `decoded_key` or `properties`, or the name of a type. Returns `None` for other
    /// expressions.
    pub(super) fn read(&mut self, expr: &Expr, usage: Use) -> Option<Rewritten> {
        let (mut operand, last, mut access) = match expr {
            Expr::Select(select) if select.test => {
                (&select.operand.expr, Some(select.field.as_str()), Access::Presence)
            }
            // This does not apply to the payload, which could be a list.
            Expr::Call(CallExpr { func_name, args, .. })
                if func_name == operators::IN && variable(&args[1]) == Some("properties") =>
            {
                (&args[1].expr, Some(string_literal(&args[0])?), Access::Presence)
            }
            _ => (expr, None, Access::Value),
        };
        let mut path: Vec<String> = last.into_iter().map(str::to_owned).collect();
        while let Some((parent, name, is_optional)) = named_field(operand) {
            path.push(name.to_owned());
            access = if is_optional && access == Access::Value { Access::Optional } else { access };
            operand = parent;
        }
        path.reverse();
        let Expr::Ident(root) = operand else { return None };
        let steps = path.iter().map(|name| 1 + name.len() / BYTES_PER_STEP).sum::<usize>();
        let (source, static_type) = match (root.as_str(), path.as_slice()) {
            _ if self.locals.contains(root) => return None,
            ("payload" | "decoded_key", _) if path.len() > MAX_DEPTH.into() => {
                return Some(Err(too_deep().into()));
            }
            ("payload", _) => (Source::Payload(path), StaticType::Unknown),
            ("decoded_key", _) => (Source::Key(path), StaticType::Unknown),
            ("payload_text", []) => (Source::PayloadText, StaticType::Text),
            ("properties", [name]) => {
                (self.program.declare(Field::Property(name.as_str().into())), StaticType::Text)
            }
            ("properties", _) => {
                let reason = "read a property by its literal name, as in properties.region or properties[\"app.region\"]";
                return Some(Err(reason.into()));
            }
            _ => {
                let name = [std::slice::from_ref(root), &path].concat().join(".");
                let name = TYPE_NAMES.into_iter().find(|known| *known == name && access == Access::Value)?;
                return Some(Ok((
                    self.program.constant(Box::new(CelType::new_static(name))),
                    StaticType::Type,
                )));
            }
        };
        self.steps += if matches!(source, Source::Field(_)) { 0 } else { steps };
        let static_type = match access {
            Access::Value => static_type,
            Access::Presence => StaticType::Bool,
            Access::Optional => StaticType::Unknown,
        };
        Some(Ok((self.program.read(source, access, usage == Use::Value), static_type)))
    }

    pub(super) fn variable(&mut self, name: String, usage: Use) -> Rewritten {
        self.steps += name.len() / BYTES_PER_STEP;
        if self.locals.contains(&name) {
            return Ok((usage.meter(Expr::Ident(name)), StaticType::Unknown));
        }
        if name == ACCUMULATOR {
            return Ok((Expr::Ident(name), StaticType::Unknown));
        }
        let variable = VARIABLES.into_iter().find(|(known, ..)| *known == name);
        let (_, field, static_type) = variable.ok_or_else(|| check::unknown_variable(&name))?;
        let source = self.program.declare(field);
        Ok((self.program.read(source, Access::Value, true), static_type))
    }
}
