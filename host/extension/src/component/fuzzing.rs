//! Entry points into this module for the fuzz targets in `testing/fuzz.rs`.

use std::sync::Arc;
use std::time::Duration;

use wasmtime::component::Component;

use super::code::{Code, Linked};
use super::columns::Columns;
use super::filter::Judge;
use super::{Guest, Runtime, Tier};
use crate::artifact::{Grants, Limits};
use crate::filter::{Broke, Verdict};
use crate::message::{Field, Mapping, Messages};
use crate::said::Speaker;

const LIMITS: Limits = Limits { deadline: Duration::from_millis(50), memory: 32 << 20, grants: Grants::NONE };

pub(crate) fn verdicts(answer: &[u8], n: usize, verdicts: &mut Vec<Verdict>) -> Result<(), Broke> {
    super::verdicts::read(answer, n, verdicts)
}

/// Returns the encoded batch that a guest receives for these messages.
pub(crate) fn batch(fields: &[Field], messages: &Messages<'_>) -> Vec<u8> {
    let rows: Vec<u32> = (0..).take(messages.len()).collect();
    let mut mapping = None;
    let mapping = Mapping::of(&mut mapping, fields, messages.fields());
    Columns::new(fields).write(messages, &rows, mapping).unwrap().to_vec()
}

/// A guest that receives raw batches, bypassing the host's encoder.
pub(crate) struct Raw {
    code: Arc<Code>,
    instance: Option<(Guest, Judge)>,
    /// Keeps the ticker running.
    _runtime: Runtime,
}

impl Raw {
    pub(crate) fn new(bytes: &[u8]) -> Self {
        let runtime = Runtime::new();
        let component = Component::new(runtime.cranelift(), bytes).unwrap();
        let ticker = runtime.ticker.clone();
        let linked =
            Linked::new(&component, Tier::Cranelift, ticker, &LIMITS, Speaker::unknown(), Arc::default())
                .unwrap();
        Self { code: Arc::new(Code::new(linked, LIMITS)), instance: None, _runtime: runtime }
    }

    /// Evaluates a batch and returns whether the call succeeded. A failed instance is discarded.
    pub(crate) fn evaluate(&mut self, batch: &[u8]) -> bool {
        let (mut guest, judge) = self.instance.take().unwrap_or_else(|| {
            let (mut guest, origin, _) = self.code.configured("{}").unwrap();
            let judge = guest.function(origin.linked.exports.judge.as_ref().unwrap(), "judge").unwrap();
            (guest, judge)
        });
        let judged = guest.call(&judge, (batch,), LIMITS.deadline).is_ok();
        if judged {
            self.instance = Some((guest, judge));
        }
        judged
    }
}
