//! CEL expressions over messages, for the built-in filter `weir.Cel`.
//!
//! The `cel` crate parses and evaluates, but has no limit on its work. Expressions can come from any consumer,
//! and nothing interrupts native code, so this crate rewrites the syntax tree to pay for its work from a budget.
//!
//! Reading order, bottom-up:
//!
//! | Module | Purpose |
//! | --- | --- |
//! | `budget` | The steps that one message may cost |
//! | `functions`, `pattern` | Metered operations that the rewritten tree calls |
//! | `payload` | Decodes the selected fields of a JSON or Avro payload |
//! | `program` | A compiled expression and its inputs |
//! | `check`, `rewrite`, `compile` | Turn text into a program |
//! | `evaluate`, `failure` | Run a program on one message, and describe why it failed |
//! | `filter` | Runs a program on a batch |

mod budget;
mod check;
mod compile;
mod evaluate;
mod failure;
mod filter;
mod functions;
mod pattern;
mod payload;
mod program;
mod rewrite;
#[cfg(test)]
mod tests;

pub use compile::{CelError, MAX_CEL_EXPRESSION};
pub use filter::CelFilter;
