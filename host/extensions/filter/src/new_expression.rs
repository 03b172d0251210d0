//! The checks of a CEL expression that is newly entered. A stored one is exempt, and keeps its meaning.

use serde_json::Value;
use weir_cel::CelFilter;
use weir_schema::decode::Format;
use weir_types::ClassName;

use crate::builtins::CEL;

const CONVERTS_TIMESTAMP: &str = "int(timestamp) gives milliseconds in weir, and seconds in standard CEL; compare the \
    times directly, or write (TIME - timestamp(0)).getSeconds() for seconds, or TIME * 1 for milliseconds";

/// A valid expression that may not mean what it says. Each check fails with the cause and the remedy.
pub struct NewExpression(CelFilter);

fn expression<'a>(class: &ClassName, config: Option<&'a Value>) -> Option<&'a str> {
    config.filter(|_| class.as_str() == CEL)?["expression"].as_str()
}

impl NewExpression {
    /// Returns `None` for another class, for an invalid expression, and for one that passes every check. Blocks briefly.
    pub fn of(class: &ClassName, config: Option<&Value>) -> Option<Self> {
        let text = expression(class, config).filter(|text| text.contains("int") || text.contains(':'))?;
        CelFilter::new(text, |_| {}).ok().map(Self)
    }

    /// Checks a configuration for which no schema is known, such as that of a class, which can serve any topic.
    pub fn check_class_config(class: &ClassName, config: Option<&Value>) -> Result<(), String> {
        Self::of(class, config).map_or(Ok(()), |new| new.check_format(Format::schemaless()))
    }

    /// Checks what is wrong on any topic.
    pub fn check(&self) -> Result<(), String> {
        if self.0.converts_timestamp() { Err(CONVERTS_TIMESTAMP.to_owned()) } else { Ok(()) }
    }

    /// Returns whether [`check_format`](Self::check_format) can find more than [`check`](Self::check).
    pub fn depends_on_schema(&self) -> bool {
        self.0.converts_unknown() || self.has_quoted_time()
    }

    /// Returns whether [`check_quoted_times`](Self::check_quoted_times) can fail.
    pub fn has_quoted_time(&self) -> bool {
        self.check_quoted_times(Format::schemaless()).is_err()
    }

    /// Checks the expression for the schema of a topic.
    pub fn check_format(&self, format: &Format) -> Result<(), String> {
        self.check()?;
        if self.0.converts_timestamp_of(format) {
            Err(CONVERTS_TIMESTAMP.to_owned())
        } else {
            self.check_quoted_times(format)
        }
    }

    /// Checks that the schema of a topic makes a time of each field that is ordered against a quoted one.
    pub fn check_quoted_times(&self, format: &Format) -> Result<(), String> {
        self.0.time_ordered_as_text(format).map_or(Ok(()), |time| {
            Err(format!(
                "{time:?} would be compared as text, in which offsets and fractions give the wrong order; write timestamp({time:?})"
            ))
        })
    }
}
