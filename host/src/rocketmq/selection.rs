//! Which messages a subscription wants: by its expression, or by a class that judges them.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use weir_extension::ClassName;
use weir_filter::sql92::{Sql92, Sql92Error};
use weir_filter::tag::TagExpression;
use weir_wire::rocketmq::body::SubscriptionData;
use weir_wire::rocketmq::{Message, properties};

use super::errors::{Fault, Refused};

/// What a subscription wants.
#[derive(Clone, Debug)]
pub(super) enum Wanted {
    /// What an expression is true of.
    Expression(Selection),
    /// What the group's filter accepts; the class that its consumers name.
    Class(Option<ClassName>),
}

/// An expression, compiled.
#[derive(Clone, Debug)]
pub(super) struct Selection {
    expression: Arc<Expression>,
    /// See [`required`](Self::required).
    required: Arc<str>,
}

#[derive(Debug)]
enum Expression {
    Tags(TagExpression),
    Sql92(Sql92),
}

/// The most expressions that are kept compiled, and the longest that are, in bytes.
const MAX_COMPILED: usize = 1_000;
const MAX_COMPILED_LENGTH: usize = 4 * 1024;

/// Expressions that came with pulls, compiled: consumers send the same one again with each.
#[derive(Default)]
pub(super) struct Compiled {
    /// By type and text. Held for moments.
    known: Mutex<HashMap<(String, String), Selection>>,
}

impl Compiled {
    /// An expression of this type, compiled now or before.
    pub(super) fn get(&self, kind: Option<&str>, expression: &str) -> Result<Selection, Refused> {
        if expression.len() > MAX_COMPILED_LENGTH {
            return Selection::new(kind, expression);
        }
        let name = (kind.unwrap_or_default().to_owned(), expression.to_owned());
        if let Some(known) = self.known.lock().get(&name) {
            return Ok(known.clone());
        }
        let selection = Selection::new(kind, expression)?;
        let mut known = self.known.lock();
        if known.len() >= MAX_COMPILED {
            // They are compiled again by whoever needs them.
            known.clear();
        }
        known.insert(name, selection.clone());
        Ok(selection)
    }
}

impl Wanted {
    /// What a heartbeat says of a subscription.
    pub(super) fn new(data: &SubscriptionData) -> Result<Self, Refused> {
        if data.class_filter_mode {
            let class = ClassName::new(&data.sub_string);
            let class = class.map_err(|reason| Refused::new(Fault::Expression, reason))?;
            return Ok(Self::Class(Some(class)));
        }
        Selection::new(data.expression_type.as_deref(), &data.sub_string).map(Self::Expression)
    }
}

impl Selection {
    /// Compiles the expression of a subscription; without a type it is one of tags.
    pub(super) fn new(kind: Option<&str>, expression: &str) -> Result<Self, Refused> {
        let refused = |reason: String| Refused::new(Fault::Expression, reason);
        let expression = match kind {
            None | Some("" | "TAG") => {
                Expression::Tags(TagExpression::new(expression).map_err(|error| refused(error.to_string()))?)
            }
            Some("SQL92") => {
                Expression::Sql92(Sql92::new(expression).map_err(|error| refused(error.to_string()))?)
            }
            Some(other) => {
                let other: String = other.chars().take(100).collect();
                return Err(refused(format!("an expression of the type {other:?}; TAG and SQL92 are known")));
            }
        };
        let required = match &expression {
            Expression::Tags(tags) => tags.only().map(|tag| (properties::TAGS, tag)),
            Expression::Sql92(sql92) => sql92.required(),
        };
        let required = required.map(|(name, value)| format!("{name}{}{value}", properties::NAME_END));
        Ok(Self { required: required.unwrap_or_default().into(), expression: Arc::new(expression) })
    }

    /// What stands in every message that is wanted, as it is stored; empty, if no such thing is known.
    pub(super) fn required(&self) -> &str {
        &self.required
    }

    /// What is wrong with the end of an expression, and does not count.
    pub(super) fn passed_over(&self) -> Option<&Sql92Error> {
        match &*self.expression {
            Expression::Tags(_) => None,
            Expression::Sql92(sql92) => sql92.passed_over(),
        }
    }

    /// Whether it is an SQL92 expression, and not one of tags.
    pub(super) fn is_sql92(&self) -> bool {
        matches!(&*self.expression, Expression::Sql92(_))
    }

    /// Whether all messages are wanted: then none has to be looked at.
    pub(super) fn is_all(&self) -> bool {
        matches!(&*self.expression, Expression::Tags(tags) if tags.is_all())
    }

    /// Whether a stored message is wanted.
    pub(super) fn wants(&self, stored: &[u8]) -> bool {
        if self.is_all() {
            return true;
        }
        let Some(text) = Message::properties_of(stored) else {
            // It was checked when it came: what cannot be read now is damaged, and the client would drop it.
            tracing::error!("a stored message cannot be read; it is passed over");
            return false;
        };
        match &*self.expression {
            Expression::Tags(tags) => tags.matches(properties::get(text, properties::TAGS)),
            Expression::Sql92(sql92) => {
                sql92.matches(|place| properties::get(text, &sql92.properties()[place]))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;

    use super::*;

    #[test]
    fn what_is_required_stands_in_all_that_is_wanted() {
        let properties = "a\u{1}1\u{2}b\u{1}x\u{2}ab\u{1}xy\u{1}\u{2}TAGS\u{1}t\u{2}";
        let host = ([127, 0, 0, 1], 0).into();
        let message = Message {
            queue_id: 0,
            flag: 0,
            queue_offset: 0,
            physical_offset: 0,
            sys_flag: 0,
            born_timestamp: 0,
            born_host: host,
            store_timestamp: 0,
            store_host: host,
            reconsume_times: 0,
            prepared_transaction_offset: 0,
            body: b"",
            topic: "T",
            properties,
        };
        let mut stored = BytesMut::new();
        message.encode(&mut stored).unwrap();
        let check = |kind, expression, required: &str, is_wanted: bool| {
            let selection = Selection::new(Some(kind), expression).unwrap();
            assert_eq!(selection.required(), required, "{expression}");
            assert_eq!(selection.wants(&stored), is_wanted, "{expression}");
            assert!(!is_wanted || properties.contains(required), "{expression}");
        };
        check("SQL92", "b = 'x'", "b\u{1}x", true);
        check("SQL92", "'x' = b AND a = '1'", "a\u{1}1", true);
        check("SQL92", "b = 'x' AND a = '2'", "a\u{1}2", false);
        // It stands there, and is the end of another name, or the beginning of another value.
        check("SQL92", "b = 'xy'", "b\u{1}xy", false);
        check("SQL92", "ab = 'x'", "ab\u{1}x", false);
        check("SQL92", "ab = 'xy'", "ab\u{1}xy", true);
        check("SQL92", "b = 'y' OR a = '1'", "", true);
        check("SQL92", "NOT (b = 'y')", "", true);
        check("SQL92", "b IN ('x', 'y') AND a > 0", "", true);
        check("TAG", "t", "TAGS\u{1}t", true);
        check("TAG", "s", "TAGS\u{1}s", false);
        check("TAG", "s || t", "", true);
        check("TAG", "*", "", true);
    }

    #[test]
    fn what_comes_again_is_compiled_once_and_little_is_kept() {
        let compiled = Compiled::default();
        let sql92 = |text: &str| compiled.get(Some("SQL92"), text).unwrap().expression;
        let first = sql92("n > 1");
        assert!(Arc::ptr_eq(&first, &sql92("n > 1")));
        assert!(matches!(&*compiled.get(Some("TAG"), "n > 1").unwrap().expression, Expression::Tags(_)));
        assert!(compiled.get(Some("SQL92"), "n >").is_err());
        let long = format!("n > {}", " ".repeat(MAX_COMPILED_LENGTH));
        assert!(compiled.get(Some("SQL92"), &format!("{long}1")).is_ok());
        assert_eq!(compiled.known.lock().len(), 2);
        (0..2 * MAX_COMPILED).for_each(|n| drop(sql92(&format!("n > {n}"))));
        assert!(compiled.known.lock().len() <= MAX_COMPILED);
    }
}
