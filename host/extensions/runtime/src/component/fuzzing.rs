//! Entry points into this module for the fuzz targets in `tests/fuzz.rs`.

use std::sync::Arc;
use std::time::Duration;

use wasmtime::component::Component;
use weir_types::message::ColumnMapping;
use weir_types::{CallFailure, Field, Messages, Verdict};

use super::code::{ComponentCode, InstanceSettings, LinkedComponent};
use super::columns::BatchEncoder;
use super::filter::JudgeFunc;
use super::tracing_run::Purpose;
use super::{Guest, Runtime, Tier};
use crate::limits::Limits;

const LIMITS: Limits = Limits { deadline: Duration::from_millis(50), memory: 32 << 20, ..Limits::DEFAULT };

pub(crate) fn verdicts(response: &[u8], n: usize, verdicts: &mut Vec<Verdict>) -> Result<(), CallFailure> {
    super::verdicts::read(response, n, verdicts)
}

/// Returns the encoded batch that a guest receives for these messages.
pub(crate) fn batch(fields: &[Field], messages: &Messages<'_>) -> Vec<u8> {
    let rows: Vec<u32> = (0..).take(messages.len()).collect();
    let mut mapping = None;
    let mapping = ColumnMapping::of(&mut mapping, fields, messages.fields());
    BatchEncoder::new(fields).write(messages, &rows, mapping).unwrap().to_vec()
}

/// A guest that receives raw batches, bypassing the host's encoder.
pub(crate) struct RawGuest {
    code: Arc<ComponentCode>,
    instance: Option<(Guest, JudgeFunc)>,
}

impl RawGuest {
    pub(crate) fn new(bytes: &[u8]) -> Self {
        let runtime = Runtime::new(true);
        let component = Component::new(&runtime.cranelift, bytes).unwrap();
        let settings = InstanceSettings::new(&runtime, LIMITS, None);
        let linked = LinkedComponent::new(&component, Tier::Cranelift, &settings).unwrap();
        let code = ComponentCode::new(linked, settings);
        Self { code: Arc::new(code), instance: None }
    }

    /// Evaluates a batch and returns whether the call succeeded. A failed instance is discarded.
    pub(crate) fn evaluate(&mut self, batch: &[u8]) -> bool {
        let (mut guest, judge) = self.instance.take().unwrap_or_else(|| {
            let (mut guest, source, _) = self.code.configured("{}", Purpose::Evaluation).unwrap();
            let judge = guest.function(source.linked.exports.judge.as_ref().unwrap(), "judge").unwrap();
            (guest, judge)
        });
        let succeeded = guest.call(&judge, (batch,), LIMITS.deadline).is_ok();
        if succeeded {
            self.instance = Some((guest, judge));
        }
        succeeded
    }
}
