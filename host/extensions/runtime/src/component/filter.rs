//! Message filter or transform backed by a component.

use std::sync::Arc;

use parking_lot::Mutex;
use wasmtime::component::TypedFunc;
use weir_types::message::ColumnMapping;
use weir_types::{CallFailure, Field, Kind, MessageFilter, MessageTransform, Messages, Rewrite, Verdict};

use super::code::{ComponentCode, InstanceSource};
use super::columns::BatchEncoder;
use super::shared_memory::Evict;
use super::{Guest, verdicts};
use crate::artifact::calls::{check_same_fields, returned_error, wrong_kind};
use crate::artifact::rewrites;
use crate::limits::Limits;

/// The guest's `judge` or `apply` export. Despite the `'static`, wasmtime accepts a batch of any lifetime.
pub(super) type JudgeFunc = TypedFunc<(&'static [u8],), (Result<Vec<u8>, String>,)>;

/// An instance that gives up its memory between calls if another one needs it, and is then created again.
pub(super) struct Evictable {
    slot: Arc<Mutex<Slot>>,
    code: Arc<ComponentCode>,
    kind: Kind,
    config: String,
    fields: Arc<[Field]>,
}

struct Slot {
    guest: Option<BatchGuest>,
    /// Whether it has been called since it was last offered for eviction.
    was_used: bool,
}

impl Evict for Mutex<Slot> {
    fn evict(&self) {
        // A locked instance is in a call.
        if let Some(mut slot) = self.try_lock()
            && !std::mem::take(&mut slot.was_used)
        {
            slot.guest = None;
        }
    }
}

impl Evictable {
    pub(super) fn new(
        code: &Arc<ComponentCode>,
        kind: Kind,
        config: &str,
        fields: &Arc<[Field]>,
    ) -> Result<Self, CallFailure> {
        let guest = Some(BatchGuest::new(code, kind, config, fields)?);
        let slot = Arc::new(Mutex::new(Slot { guest, was_used: true }));
        code.settings.account.offer(&(Arc::clone(&slot) as Arc<dyn Evict>));
        Ok(Self { slot, code: Arc::clone(code), kind, config: config.to_owned(), fields: Arc::clone(fields) })
    }

    #[inline]
    fn call(&mut self, messages: &Messages<'_>, rows: &[u32]) -> Result<Vec<u8>, CallFailure> {
        let Slot { guest, was_used } = &mut *self.slot.lock();
        *was_used = true;
        let guest = match guest {
            Some(guest) => guest,
            None => guest.insert(BatchGuest::new(&self.code, self.kind, &self.config, &self.fields)?),
        };
        guest.call(messages, rows)
    }
}

struct BatchGuest {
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
    fn new(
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
        let mut input = batch.len() / rows.len().max(1);
        if self.reads_payload {
            let payloads = &mut guest.store.data_mut().payloads;
            payloads.extend(rows.iter().map(|row| messages.payload(*row).cloned()));
            input += payloads.iter().flatten().map(bytes::Bytes::len).max().unwrap_or(0);
        }
        let deadline =
            self.limits.batch_deadline(rows.len()).saturating_add(self.limits.size_allowance(input));
        let response = guest.call(judge, (batch,), deadline);
        guest.store.data_mut().payloads.clear();
        response?.0.map_err(|reason| returned_error(&reason))
    }
}

impl MessageFilter for Evictable {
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

impl MessageTransform for Evictable {
    fn transform(
        &mut self,
        messages: &Messages<'_>,
        rows: &[u32],
    ) -> Result<Vec<Option<Rewrite>>, CallFailure> {
        rewrites::read(self.call(messages, rows)?, rows.len())
    }
}
