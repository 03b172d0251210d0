//! Message filter or transform backed by a component.

use std::hash::{Hash, Hasher};
use std::sync::Arc;

use parking_lot::Mutex;
use wasmtime::component::TypedFunc;
use weir_text::Reason;
use weir_types::message::ColumnMapping;
use weir_types::{CallFailure, Field, Kind, MessageFilter, MessageTransform, Messages, Rewrite, Verdict};

use super::code::{ComponentCode, InstanceSource};
use super::columns::BatchEncoder;
use super::shared_memory::Evict;
use super::tracing_run::{self, Purpose};
use super::{Guest, failure, verdicts};
use crate::artifact::calls::{check_same_fields, returned_error, wrong_kind};
use crate::artifact::rewrites;
use crate::limits::Limits;

/// The guest's `judge` or `apply` export. Despite the `'static`, wasmtime accepts a batch of any lifetime.
pub(super) type JudgeFunc = TypedFunc<(&'static [u8],), (Result<Vec<u8>, String>,)>;

/// An instance that gives up its memory between calls if another one needs it, or if it has reached a memory limit. It
/// is then created again.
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
        let guest = Some(BatchGuest::new(code, kind, config, fields, Purpose::Evaluation)?);
        let slot = Arc::new(Mutex::new(Slot { guest, was_used: true }));
        code.settings.account.offer(&(Arc::clone(&slot) as Arc<dyn Evict>));
        Ok(Self { slot, code: Arc::clone(code), kind, config: config.to_owned(), fields: Arc::clone(fields) })
    }

    fn create(&self, purpose: Purpose) -> Result<BatchGuest, CallFailure> {
        BatchGuest::new(&self.code, self.kind, &self.config, &self.fields, purpose)
    }

    #[inline]
    fn call(&self, messages: &Messages<'_>, rows: &[u32]) -> Result<Called, CallFailure> {
        let mut slot = self.slot.lock();
        slot.was_used = true;
        let guest = match &mut slot.guest {
            Some(guest) => guest,
            empty @ None => empty.insert(self.create(Purpose::Evaluation)?),
        };
        let was_used = guest.guest.spare.is_used();
        let mut called = guest.call(messages, rows)?;
        if called.denial.is_some() {
            slot.guest = None;
        }
        // Any other failure is followed by such a call.
        if let Err(failure) = &mut called.response
            && !was_used
            && rows.len() == 1
        {
            tracing_run::locate(failure, || {
                self.create(Purpose::Tracing).ok()?.call(messages, rows).ok()?.response.err()
            });
        }
        Ok(called)
    }
}

/// The end of a call that has reached the guest.
struct Called {
    response: Result<Vec<u8>, CallFailure>,
    /// Why the guest was denied memory, if it was.
    denial: Option<Reason>,
}

/// What a guest reads of one message.
struct DeclaredFields<'a, 'm> {
    messages: &'a Messages<'m>,
    row: u32,
    mapping: &'a ColumnMapping,
}

impl Hash for DeclaredFields<'_, '_> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        for column in self.mapping.columns() {
            column.map(|column| self.messages.cell(self.row, column)).hash(state);
        }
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
        purpose: Purpose,
    ) -> Result<Self, CallFailure> {
        let (mut guest, source, found) = code.configured(config, purpose)?;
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
    fn call(&mut self, messages: &Messages<'_>, rows: &[u32]) -> Result<Called, CallFailure> {
        if self.source.is_superseded()
            && let Some(optimized) = self
                .source
                .tier_up(|code, config| Self::new(code, self.kind, config, &self.fields, Purpose::Evaluation))
        {
            *self = optimized;
        }
        let Self { guest, judge, source, .. } = self;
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
        let single = (rows.len() == 1).then(|| DeclaredFields { messages, row: rows[0], mapping });
        let response = guest.serve(source, judge, (batch,), deadline, single);
        guest.store.data_mut().payloads.clear();
        let response = response.and_then(|(response,)| response.map_err(|reason| returned_error(&reason)));
        Ok(Called { response, denial: guest.denial() })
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
        let (Called { response, denial }, first) = (self.call(messages, rows)?, verdicts.len());
        let result = response.and_then(|response| verdicts::read(&response, rows.len(), verdicts));
        let Some(denial) = denial else { return result };
        let has_failed_message = verdicts[first..].contains(&Verdict::Failed);
        verdicts.truncate(first);
        Err(failure::after_denial(denial, result.err(), has_failed_message))
    }
}

impl MessageTransform for Evictable {
    fn transform(
        &mut self,
        messages: &Messages<'_>,
        rows: &[u32],
    ) -> Result<Vec<Option<Rewrite>>, CallFailure> {
        let Called { response, denial } = self.call(messages, rows)?;
        let result = response.and_then(|response| rewrites::read(response, rows.len()));
        let Some(denial) = denial else { return result };
        let has_failed_message = result.iter().flatten().any(Option::is_none);
        Err(failure::after_denial(denial, result.err(), has_failed_message))
    }
}
