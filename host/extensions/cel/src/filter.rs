//! The message filter, which runs a program on a batch within a time limit.

use std::time::Duration;

use weir_model::Explanation;
use weir_schema::decode::Format;
use weir_text::Reason;
use weir_types::clock::Stopwatch;
use weir_types::message::ColumnMapping;
use weir_types::{
    CallFailure, CallFailureKind, Field, Finding, MessageFilter, Messages, ReadName, Verdict, YIELD_INTERVAL,
    yield_cpu,
};

use crate::budget;
use crate::compile::{CelError, compile};
use crate::evaluate::{Message, evaluate, evaluate_partly};
use crate::explain::Explainer;
use crate::lint::lint;
use crate::program::Program;

/// CPU time after which a call starts no further message. The caller then continues with smaller calls.
const CALL_TIMEOUT: Duration = Duration::from_millis(500);

/// Number of steps after which a call reads the clock, which takes as long as a simple condition. A step takes well under
/// a microsecond, so they fit into [`YIELD_INTERVAL`].
const STEPS_PER_CLOCK_READING: usize = 128;

/// Accepts the messages for which a CEL expression is true.
pub struct CelFilter {
    expression: String,
    program: Program,
    /// Created on first use.
    explainer: Option<Explainer>,
    mapping: Option<ColumnMapping>,
    report: fn(&Reason),
}

impl CelFilter {
    /// Compiles an expression. `report` receives the reason for each failed message, which never quotes that
    /// message.
    ///
    /// # Errors
    /// Fails if the expression is invalid or exceeds a limit.
    pub fn new(expression: &str, report: fn(&Reason)) -> Result<Self, CelError> {
        let program = compile(expression)?;
        Ok(Self { expression: expression.to_owned(), program, explainer: None, mapping: None, report })
    }

    /// Returns the message fields that the expression needs.
    pub fn fields(&self) -> &[Field] {
        &self.program.fields
    }

    /// Returns whether the expression has `int(timestamp)`, whose result differs from that of standard CEL.
    pub fn converts_timestamp(&self) -> bool {
        self.program.converts_timestamp
    }

    /// Returns whether the expression has `int` of a value that a schema could make a timestamp.
    pub fn converts_unknown(&self) -> bool {
        self.program.converts_unknown
    }

    /// Returns whether the expression has `int` of a field that is a timestamp in this format.
    pub fn converts_timestamp_of(&self, format: &Format) -> bool {
        lint(&self.expression, &self.program, format).converts_timestamp
    }

    /// Returns a quoted time that would be ordered as text, because the format does not make the other operand a time.
    pub fn time_ordered_as_text(&self, format: &Format) -> Option<String> {
        lint(&self.expression, &self.program, format).quoted_times.into_values().next()
    }

    /// Declares the tables that the expression reads.
    ///
    /// # Errors
    /// Fails if there are too many.
    pub fn declare_tables(&self) -> Result<(), String> {
        let mut tables = self.program.tables.iter();
        tables.try_for_each(|(name, columns)| {
            weir_table::scope::declare(name.as_str(), columns.iter().map(String::as_str))
        })
    }
}

impl MessageFilter for CelFilter {
    fn evaluate(
        &mut self,
        messages: &Messages<'_>,
        rows: &[u32],
        verdicts: &mut Vec<Verdict>,
    ) -> Result<(), CallFailure> {
        let program = &self.program;
        let mapping = ColumnMapping::of(&mut self.mapping, &program.fields, messages.fields());
        if let Some(index) = mapping.columns().position(|column| column.is_none()) {
            let reason =
                format!("the batch lacks the field {:?}, which this filter reads", program.fields[index]);
            return Err(CallFailure::new(CallFailureKind::Error, reason));
        }
        let (mut stopwatch, mut active) = (Stopwatch::start(false), Duration::ZERO);
        let mut untimed_steps = 0_usize;
        for (done, &row) in rows.iter().enumerate() {
            if untimed_steps >= STEPS_PER_CLOCK_READING {
                untimed_steps = 0;
                if stopwatch.last_lap().elapsed() > YIELD_INTERVAL {
                    yield_cpu();
                    active += stopwatch.lap();
                }
            }
            if active > CALL_TIMEOUT {
                verdicts.truncate(verdicts.len() - done);
                let reason = format!("evaluating {} messages took longer than {CALL_TIMEOUT:?}", rows.len());
                return Err(CallFailure::new(CallFailureKind::Deadline, reason));
            }
            verdicts.push(match evaluate(program, Message { messages, mapping, row }) {
                Ok(true) => Verdict::Accept,
                Ok(false) => Verdict::Reject,
                Err(reason) => {
                    (self.report)(&reason);
                    // The budget does not cover logging.
                    untimed_steps = STEPS_PER_CLOCK_READING;
                    Verdict::Failed
                }
            });
            untimed_steps = untimed_steps.saturating_add(budget::spent()).saturating_add(1);
        }
        Ok(())
    }

    fn explain(&mut self, messages: &Messages<'_>, row: u32) -> Option<Explanation> {
        let explainer = self.explainer.get_or_insert_with(|| Explainer::new(&self.expression));
        Some(explainer.explain(&self.expression, &self.program, messages, row))
    }

    fn rejects_regardless(
        &mut self,
        messages: &Messages<'_>,
        row: u32,
        is_unknown: fn(&Field) -> bool,
    ) -> bool {
        let fields = &self.program.fields;
        let mapping = ColumnMapping::of(&mut self.mapping, fields, messages.fields());
        let unknown = Vec::from_iter((0..fields.len()).filter(|index| is_unknown(&fields[*index])));
        matches!(evaluate_partly(&self.program, Message { messages, mapping, row }, &unknown), Ok(false))
    }

    fn absent_names(&mut self, messages: &Messages<'_>, rows: &[u32], in_payload: bool) -> Vec<ReadName> {
        let mapping = ColumnMapping::of(&mut self.mapping, &self.program.fields, messages.fields());
        crate::absent::names(
            &self.program,
            rows.iter().map(|&row| Message { messages, mapping, row }),
            in_payload,
        )
    }

    fn warnings(&self, format: &Format) -> Vec<Finding> {
        lint(&self.expression, &self.program, format).warnings
    }

    fn reads_unknown_field(&self, format: &Format) -> bool {
        lint(&self.expression, &self.program, format).has_unknown_field
    }
}
