//! Operators, functions, and the macros that the parser does not expand.

use std::mem::take;

use cel::IdedExpr;
use cel::common::ast::{CallExpr, Expr, ListExpr, operators};
use cel::common::types::{CelInt, CelString};

use super::tree::{
    bind, call, common_item_type, is_lookup, is_ordering, literal, metered, method, node, string,
    string_literal, variable,
};
use super::{ACCUMULATOR, Invalid, Rewriter, Rewritten, Use, literals};
use crate::check::{self, NAMESPACES, StaticType};
use crate::moment::Moment;
use crate::pattern::{MAX_PATTERN_BYTES, Pattern};
use crate::{failure, functions};

/// The variable that holds the optional of a macro.
const OPTIONAL: &str = "@optional";

impl Rewriter {
    pub(super) fn call(&mut self, mut expr: CallExpr, usage: Use) -> Rewritten {
        let namespace = expr.target.as_deref().and_then(variable);
        if let Some(namespace) =
            namespace.filter(|name| NAMESPACES.contains(name) && !self.locals.iter().any(|it| it == name))
        {
            (expr.func_name, expr.target) = (format!("{namespace}.{}", expr.func_name), None);
        }
        match (expr.func_name.as_str(), &expr.args[..], &expr.target) {
            (operators::ADD, [first, _], _) if variable(first) == Some(ACCUMULATOR) => {
                self.accumulation(expr)
            }
            ("cel.bind", [name, _, _], _) if variable(name).is_some() => self.binding(expr.args),
            ("optMap" | "optFlatMap", [name, _], Some(_)) if variable(name).is_some() => {
                self.optional_macro(expr)
            }
            ("table", ..) => Err(super::tables::USAGE.into()),
            ("or" | "orValue", [_], Some(_)) => self.optional_macro(expr),
            (name, ..) if name.starts_with(|first: char| first.is_ascii_alphabetic()) => self.function(expr),
            _ => self.operator(expr, usage),
        }
    }

    fn operator(&mut self, mut expr: CallExpr, usage: Use) -> Rewritten {
        let name = expr.func_name.as_str();
        let own = match name {
            operators::IN if literals::sort(&mut expr.args[1]) => Some(functions::IN_SORTED),
            operators::SUBSTRACT if is_scaled(&expr.args[1]) => Some(functions::SUBTRACT_SCALED),
            _ => functions::replacement(name),
        };
        let item_type = expr.args.last().map_or(StaticType::Unknown, common_item_type);
        let container = if name == operators::IN { Some(1) } else { is_lookup(name).then_some(0) };
        let visit = |(index, arg)| {
            self.visit_as(arg, if container == Some(index) { Use::Container } else { Use::Value })
        };
        let operands: Vec<_> = expr.args.iter_mut().enumerate().map(visit).collect::<Result<_, _>>()?;
        let times = expr.args.iter().filter_map(|arg| Some((arg.id, string_literal(arg)?.to_owned())));
        let mut times = times.filter(|(_, text)| matches!(Moment::parse_loosely(text), Some((_, true))));
        let static_type = check::operator(name, &operands).unwrap_or_else(|| check::function(&expr));
        let static_type = static_type.map_err(|reason| match times.next() {
            Some((_, time)) => format!("a time in quotes is a string; write timestamp({time:?})"),
            None => reason,
        })?;
        if name == operators::IN {
            operands[0].unify(item_type)?;
        }
        if is_ordering(name) && operands.iter().all(|it| matches!(it, StaticType::Text | StaticType::Unknown))
        {
            self.program.quoted_times.extend(times);
        }
        if is_lookup(name) {
            self.program.selected_names.extend(string_literal(&expr.args[1]).map(str::to_owned));
            let args = expr.args.into_iter().map(|arg| arg.expr);
            return Ok(match name {
                operators::INDEX => (usage.meter(call(functions::LOOKUP, args)), static_type),
                _ => (call(functions::OPTIONAL_LOOKUP, args), static_type),
            });
        }
        if let Some(own) = own {
            own.clone_into(&mut expr.func_name);
        }
        Ok((Expr::Call(expr), static_type))
    }

    fn function(&mut self, mut expr: CallExpr) -> Rewritten {
        if matches!(expr.func_name.as_str(), "math.greatest" | "math.least") && expr.args.len() > 1 {
            expr.args = vec![node(Expr::List(ListExpr::new(expr.args)))];
        }
        let static_type = check::function(&expr)?;
        let (name, is_method) = (expr.func_name.as_str(), expr.target.is_some());
        let mut operands: Vec<IdedExpr> =
            expr.target.map(|target| *target).into_iter().chain(expr.args).collect();
        let is_duration =
            matches!(&operands[..], [IdedExpr { expr: Expr::Call(it), .. }] if it.func_name == "duration");
        let usage = if name == "size" { Use::Container } else { Use::Value };
        let types: Vec<_> =
            operands.iter_mut().map(|it| self.visit_as(it, usage)).collect::<Result<_, _>>()?;
        self.program.converts_timestamp |= name == "int" && types == [StaticType::Time] && !is_duration;
        self.program.converts_unknown |= name == "int" && types == [StaticType::Unknown];
        if types.first() == Some(&StaticType::Unknown) && check::takes_text(name) {
            operands[0].expr = call(functions::TEXT, [take(&mut operands[0].expr)]);
        }
        if check::takes_time(name) {
            operands[0].expr = call(functions::CALENDAR, [take(&mut operands[0].expr)]);
        }
        let literal = operands.last().and_then(string_literal).map(|text| CelString::from(text.to_owned()));
        let invalid = |error| Invalid::from(failure::describe(&error, &self.program.selected_names));
        if let Some(zone) = &literal
            && check::takes_zone(name)
        {
            let epoch = functions::to_timestamp(&CelInt::from(0)).map_err(invalid)?;
            functions::call_method(name, &[&*epoch, zone]).map_err(invalid)?;
        }
        let mut operands = operands.into_iter().map(|operand| operand.expr);
        let rewritten = match (name, literal) {
            ("matches", None) => return Err("`matches` needs a string literal".into()),
            ("matches", Some(pattern)) => {
                let pattern = Pattern::new(&pattern, MAX_PATTERN_BYTES - self.pattern_bytes)?;
                self.pattern_bytes += pattern.size;
                call(functions::MATCHES, operands.take(1).chain([self.program.constant(Box::new(pattern))]))
            }
            ("timestamp", Some(text)) => {
                self.program.constant(functions::to_timestamp(&text).map_err(invalid)?)
            }
            ("duration", Some(text)) => {
                self.program.constant(functions::to_duration(&text).map_err(invalid)?)
            }
            ("format" | "indexOf" | "join" | "lastIndexOf" | "replace" | "split", _) => {
                call(functions::METHOD, [string(name.to_owned())].into_iter().chain(operands))
            }
            _ => match functions::replacement(name) {
                Some(own) => call(own, operands),
                None => {
                    let target = if is_method { operands.next().map(node).map(Box::new) } else { None };
                    let args = operands.map(node).collect();
                    let call = Expr::Call(CallExpr { func_name: name.to_owned(), target, args });
                    if matches!(static_type, StaticType::Bool | StaticType::Number) {
                        call
                    } else {
                        metered(call)
                    }
                }
            },
        };
        Ok((rewritten, static_type))
    }

    /// Rewrites `cel.bind(name, value, result)`.
    fn binding(&mut self, args: Vec<IdedExpr>) -> Rewritten {
        let Ok([name, mut value, mut result]) = <[_; 3]>::try_from(args) else {
            return Err("invalid binding".into());
        };
        let name = variable(&name).unwrap_or_default();
        self.visit(&mut value)?;
        let static_type = self.visit_with(name, &mut result)?;
        Ok((bind(name, value.expr, result.expr), static_type))
    }

    /// Rewrites `optMap`, `optFlatMap`, `or` and `orValue`, which evaluate their last argument only if they need it.
    fn optional_macro(&mut self, CallExpr { func_name, target, mut args }: CallExpr) -> Rewritten {
        let (Some(mut target), Some(mut last)) = (target, args.pop()) else {
            return Err("invalid macro".into());
        };
        // The expansion is evaluated recursively too.
        self.depth += 2;
        if self.visit(&mut target)? == StaticType::Type {
            return Err("a type is no optional value".into());
        }
        let name = args.first().and_then(variable);
        self.visit_with(name.unwrap_or(OPTIONAL), &mut last)?;
        self.depth -= 2;
        let optional = || Expr::Ident(OPTIONAL.to_owned());
        let none = || call("optional.none", []);
        let mapped = |result| bind(name.unwrap_or_default(), method(optional(), "value"), result);
        let [if_some, if_none] = match func_name.as_str() {
            "or" => [optional(), last.expr],
            "orValue" => [method(optional(), "value"), last.expr],
            "optMap" => [call("optional.of", [mapped(last.expr)]), none()],
            _ => [mapped(last.expr), none()],
        };
        let choice = call(operators::CONDITIONAL, [method(optional(), "hasValue"), if_some, if_none]);
        Ok((metered(bind(OPTIONAL, target.expr, choice)), StaticType::Unknown))
    }
}

/// Returns whether an expression gives a number its unit, by writing it or multiplying it.
fn is_scaled(node: &IdedExpr) -> bool {
    literal(node).is_some() || matches!(&node.expr, Expr::Call(call) if call.func_name == operators::MULTIPLY)
}
