//! CEL expressions over messages, for the built-in filter `weir.Cel`.
//!
//! The `cel` crate parses and evaluates, but can limit only the iterations of loops. Expressions can come from any
//! consumer, and nothing interrupts native code, so this crate rewrites the syntax tree to pay for its work from a
//! budget.
//!
//! Reading order, bottom-up:
//!
//! | Module | Purpose |
//! | --- | --- |
//! | `budget` | The steps that one message may cost |
//! | `failure` | Errors that do not quote the message |
//! | `moment`, `value`, `time`, `unit` | What a value means beyond its CEL type: a unit, exact digits, a second reading |
//! | `topic` | The names that equal `topic` |
//! | `payload` | The decoded parts of a payload, as CEL values |
//! | `functions`, `pattern` | The operations that the rewritten tree calls, which are metered and respect that meaning |
//! | `plan`, `program`, `operand` | A compiled expression, its inputs, and their unboxed values |
//! | `syntax`, `check`, `rewrite`, `compile` | Turn text into a program |
//! | `evaluate` | Runs a program on one message |
//! | `explain`, `lint`, `absent` | Find the condition that is false, and mistakes that a schema or the messages reveal |
//! | `reach`, `comparisons` | Find the parts of the payload on which the result depends, and what it expects of them |
//! | `filter` | Runs a program on a batch |

mod absent;
mod budget;
mod check;
mod comparisons;
mod compile;
mod evaluate;
mod explain;
mod failure;
mod filter;
mod functions;
mod lint;
mod misread;
mod moment;
mod operand;
mod pattern;
mod payload;
mod plan;
mod program;
mod reach;
mod rewrite;
mod syntax;
#[cfg(test)]
mod tests;
mod time;
mod topic;
mod unit;
mod value;

pub use comparisons::compared_types;
pub use compile::{CelError, MAX_CEL_EXPRESSION};
pub use filter::CelFilter;
pub use lint::{Findings, check_paths};
pub use reach::{key_reads, payload_reads};
