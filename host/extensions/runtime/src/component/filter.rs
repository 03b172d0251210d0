//! Message filter or transform backed by a component.

use std::sync::Arc;

use wasmtime::component::TypedFunc;
use weir_types::message::ColumnMapping;
use weir_types::{CallFailure, Field, Kind, MessageFilter, MessageTransform, Messages, Rewrite, Verdict};

use super::code::{ComponentCode, InstanceSource};
use super::columns::BatchEncoder;
use super::{Guest, verdicts};
use crate::artifact::calls::{check_same_fields, returned_error, wrong_kind};
use crate::artifact::rewrites;
use crate::limits::Limits;

/// The guest's `judge` or `apply` export. Despite the `'static`, wasmtime accepts a batch of any lifetime.
pub(super) type JudgeFunc = TypedFunc<(&'static [u8],), (Result<Vec<u8>, String>,)>;

pub(super) struct BatchGuest {
    kind: Kind,
    guest: Guest,
    judge: JudgeFunc,
    source: InstanceSource,
    fields: Arc<[Field]>,
    columns: BatchEncoder,
    mapping: Option<ColumnMapping>,
    limits: Limits,
    reads_payload: bool,
}

impl BatchGuest {
    pub(super) fn new(
        code: &Arc<ComponentCode>,
        kind: Kind,
        config: &str,
        fields: &Arc<[Field]>,
    ) -> Result<Self, CallFailure> {
        let (mut guest, source, found) = code.configured(config)?;
        check_same_fields(&found, fields)?;
        let exports = &source.linked.exports;
        let (export, name) =
            if kind == Kind::Transform { (exports.apply, "apply") } else { (exports.judge, "judge") };
        let export = export.ok_or_else(|| wrong_kind(code.class(), kind))?;
        Ok(Self {
            kind,
            judge: guest.function(&export, name)?,
            guest,
            source,
            fields: fields.clone(),
            columns: BatchEncoder::new(fields),
            mapping: None,
            limits: code.settings.limits,
            reads_payload: fields.contains(&Field::Payload),
        })
    }

    /// Returns the guest's response to these rows.
    #[inline]
    fn call(&mut self, messages: &Messages<'_>, rows: &[u32]) -> Result<Vec<u8>, CallFailure> {
        if self.source.is_superseded()
            && let Some(optimized) =
                self.source.tier_up(|code, config| Self::new(code, self.kind, config, &self.fields))
        {
            *self = optimized;
        }
        let Self { guest, judge, .. } = self;
        let mapping = ColumnMapping::of(&mut self.mapping, &self.fields, messages.fields());
        let batch = self.columns.write(messages, rows, mapping)?;
        if self.reads_payload {
            let payloads = rows.iter().map(|row| messages.payload(*row).cloned());
            guest.store.data_mut().payloads.extend(payloads);
        }
        let deadline = self.limits.batch_deadline(rows.len());
        let response = guest.call(judge, (batch,), deadline);
        guest.store.data_mut().payloads.clear();
        response?.0.map_err(|reason| returned_error(&reason))
    }
}

impl MessageFilter for BatchGuest {
    fn evaluate(
        &mut self,
        messages: &Messages<'_>,
        rows: &[u32],
        verdicts: &mut Vec<Verdict>,
    ) -> Result<(), CallFailure> {
        if rows.is_empty() {
            return Ok(());
        }
        verdicts::read(&self.call(messages, rows)?, rows.len(), verdicts)
    }
}

impl MessageTransform for BatchGuest {
    fn transform(
        &mut self,
        messages: &Messages<'_>,
        rows: &[u32],
    ) -> Result<Vec<Option<Rewrite>>, CallFailure> {
        rewrites::read(self.call(messages, rows)?, rows.len())
    }
}
