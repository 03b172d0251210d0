//! Message filter backed by a component.

use std::sync::Arc;

use wasmtime::component::TypedFunc;
use weir_types::message::ColumnMapping;
use weir_types::{CallFailure, CallFailureKind, Field, MessageFilter, Messages, Verdict};

use super::code::{ComponentCode, InstanceSource};
use super::columns::BatchEncoder;
use super::{Guest, truncate_reason, verdicts};
use crate::limits::Limits;

/// The guest's `judge` export. Despite the `'static`, wasmtime accepts a batch of any lifetime.
pub(super) type JudgeFunc = TypedFunc<(&'static [u8],), (Result<Vec<u8>, String>,)>;

pub(super) struct ComponentFilter {
    instance: FilterInstance,
    fields: Arc<[Field]>,
    columns: BatchEncoder,
    mapping: Option<ColumnMapping>,
    limits: Limits,
    reads_payload: bool,
}

/// A filter instance and the source from which it can be recreated.
struct FilterInstance {
    guest: Guest,
    judge: JudgeFunc,
    source: InstanceSource,
}

impl FilterInstance {
    fn new(code: &Arc<ComponentCode>, config: &str, fields: &[Field]) -> Result<Self, CallFailure> {
        let (mut guest, source, found) = code.configured(config)?;
        if found != fields {
            return Err(CallFailure::new(
                CallFailureKind::InvalidResponse,
                "the filter declared different fields than it did earlier for the same configuration",
            ));
        }
        let Some(judge) = &source.linked.exports.judge else {
            return Err(CallFailure::new(
                CallFailureKind::Error,
                format!("{} is not a filter", code.class()),
            ));
        };
        let judge = guest.function(judge, "judge")?;
        Ok(Self { guest, judge, source })
    }
}

impl ComponentFilter {
    pub(super) fn new(
        code: &Arc<ComponentCode>,
        config: &str,
        fields: &Arc<[Field]>,
    ) -> Result<Self, CallFailure> {
        Ok(Self {
            instance: FilterInstance::new(code, config, fields)?,
            fields: fields.clone(),
            columns: BatchEncoder::new(fields),
            mapping: None,
            limits: code.limits(),
            reads_payload: fields.contains(&Field::Payload),
        })
    }
}

impl MessageFilter for ComponentFilter {
    fn evaluate(
        &mut self,
        messages: &Messages<'_>,
        rows: &[u32],
        verdicts: &mut Vec<Verdict>,
    ) -> Result<(), CallFailure> {
        if rows.is_empty() {
            return Ok(());
        }
        let Self { instance, fields, .. } = self;
        if instance.source.is_superseded()
            && let Some(optimized) =
                instance.source.tier_up(|code, config| FilterInstance::new(code, config, fields))
        {
            *instance = optimized;
        }
        let FilterInstance { guest, judge, .. } = &mut self.instance;
        let mapping = ColumnMapping::of(&mut self.mapping, &self.fields, messages.fields());
        let batch = self.columns.write(messages, rows, mapping)?;
        if self.reads_payload {
            let payloads = rows.iter().map(|row| messages.payload(*row).cloned());
            guest.store.data_mut().payloads.extend(payloads);
        }
        let deadline = self.limits.batch_deadline(rows.len());
        let response = guest.call(judge, (batch,), deadline);
        guest.store.data_mut().payloads.clear();
        match response?.0 {
            Ok(response) => verdicts::read(&response, rows.len(), verdicts),
            Err(reason) => Err(CallFailure::new(CallFailureKind::Error, truncate_reason(&reason))),
        }
    }
}
