//! The fields `decoded-payload` and `decoded-key`. They are computed for one filter and the messages that reach it,
//! and a message that cannot be decoded fails without a call.

use std::sync::Arc;
use std::time::Duration;

use weir_plugin_api::native::Slot;
use weir_schema::decode::{Budget, Selection, Undecodable};
use weir_text::Reason;

use super::{Column, ColumnMapping, Field, Messages};
use crate::clock::Stopwatch;
use crate::{CallFailure, CallFailureKind, MessageFilter, Rewrite, Verdict, YIELD_INTERVAL, yield_cpu};

/// Size of the JSON at which the filter is called with the messages so far.
const MAX_CALL_BYTES: usize = 1 << 20;

/// Time after which no further message of a batch is decoded. The caller then continues with smaller batches.
const DECODING_TIMEOUT: Duration = Duration::from_millis(500);

/// A filter that reads a decoded field.
pub struct Decoding {
    filter: Box<dyn MessageFilter>,
    fields: Arc<[Field]>,
    mapping: Option<ColumnMapping>,
    report: Box<dyn Fn(&Reason) + Send>,
}

/// A row, and the JSON of its payload and its key. What is not read is empty.
type DecodedRow = (u32, [String; 2]);

const DECODED: [Field; 2] = [Field::DecodedPayload, Field::DecodedKey];

impl Decoding {
    /// Returns the fields that a batch needs for a filter that declares `fields`.
    pub fn batch_fields(fields: &Arc<[Field]>) -> Arc<[Field]> {
        let sources = [Field::Payload, Field::Encoding, Field::Key];
        match DECODED.map(|field| fields.contains(&field)) {
            [false, false] => Arc::clone(fields),
            [_, reads_key] => Field::union([&**fields, &sources[..2 + usize::from(reads_key)]].into_iter()),
        }
    }

    /// Wraps a filter if its `fields` include a decoded one. `report` receives the reason for each message that
    /// cannot be decoded.
    pub fn around(
        filter: Box<dyn MessageFilter>,
        fields: &Arc<[Field]>,
        report: impl Fn(&Reason) + Send + 'static,
    ) -> Box<dyn MessageFilter> {
        if !DECODED.iter().any(|field| fields.contains(field)) {
            return filter;
        }
        Box::new(Self { filter, fields: Arc::clone(fields), mapping: None, report: Box::new(report) })
    }

    fn evaluate_rows(
        &mut self,
        messages: &Messages<'_>,
        rows: &[u32],
        verdicts: &mut Vec<Verdict>,
    ) -> Result<(), CallFailure> {
        let wanted = DECODED.map(|field| self.fields.contains(&field));
        let (mut stopwatch, mut active) = (Stopwatch::start(false), Duration::ZERO);
        let (mut pending, mut bytes) = (Vec::new(), 0);
        for (done, &row) in rows.iter().enumerate() {
            if active > DECODING_TIMEOUT {
                let reason =
                    format!("decoding {} messages took longer than {DECODING_TIMEOUT:?}", rows.len());
                return Err(CallFailure::new(CallFailureKind::Deadline, reason));
            }
            let failure = messages.decode_to_json(row, wanted).map(|texts| {
                bytes += texts[0].len() + texts[1].len();
                pending.push((row, texts));
            });
            if stopwatch.last_lap().elapsed() > YIELD_INTERVAL {
                yield_cpu();
                active += stopwatch.lap();
            }
            // Reasons are matched with failed messages by their order, so earlier messages go first.
            if failure.is_err() || bytes >= MAX_CALL_BYTES || done + 1 == rows.len() {
                active += stopwatch.lap();
                self.call(messages, &std::mem::take(&mut pending), verdicts)?;
                (stopwatch, bytes) = (Stopwatch::start(false), 0);
            }
            if let Err(Undecodable(reason)) = failure {
                (self.report)(&reason);
                verdicts.push(Verdict::Failed);
            }
        }
        Ok(())
    }

    /// Calls the filter with a batch of its own.
    fn call(
        &mut self,
        messages: &Messages<'_>,
        rows: &[DecodedRow],
        verdicts: &mut Vec<Verdict>,
    ) -> Result<(), CallFailure> {
        if rows.is_empty() {
            return Ok(());
        }
        let mapping = ColumnMapping::of(&mut self.mapping, &self.fields, messages.fields());
        let mut batch = Messages::new(Arc::clone(&self.fields));
        batch.append(rows.len());
        batch.fill_payloads(
            0,
            rows.iter().map(|(row, _)| messages.payload(*row).cloned().unwrap_or_default()),
        );
        for ((column, field), source) in batch.columns.iter_mut().zip(&*self.fields).zip(mapping.columns()) {
            let decoded = DECODED.iter().position(|decoded| decoded == field);
            let slots = rows.iter().map(|(row, texts)| match (decoded, source) {
                (Some(index), _) => Slot::text(&texts[index]),
                (None, Some(source)) => messages.column(source).cell(*row as usize).slot(),
                (None, None) => Slot::MISSING,
            });
            *column = Column::Slots(slots.collect());
        }
        self.filter.evaluate(&batch, &Vec::from_iter((0..).take(rows.len())), verdicts)
    }
}

impl MessageFilter for Decoding {
    fn evaluate(
        &mut self,
        messages: &Messages<'_>,
        rows: &[u32],
        verdicts: &mut Vec<Verdict>,
    ) -> Result<(), CallFailure> {
        let before = verdicts.len();
        self.evaluate_rows(messages, rows, verdicts).inspect_err(|_| verdicts.truncate(before))
    }

    fn take_rewrites(&mut self) -> Option<Vec<Rewrite>> {
        self.filter.take_rewrites()
    }
}

impl Messages<'_> {
    /// Returns the payload and the key of a message as JSON, as far as they are `wanted`.
    ///
    /// # Errors
    /// Fails if one of those cannot be decoded.
    pub fn decode_to_json(&self, row: u32, wanted: [bool; 2]) -> Result<[String; 2], Undecodable> {
        let ((format, message), budget) = (self.encoded(row)?, &mut Budget::default());
        let payload = wanted[0].then(|| format.payload(&message, &Selection::Whole, budget)).transpose()?;
        let key = wanted[1].then(|| format.key(&message, budget)).transpose()?;
        Ok([payload, key].map(|value| value.as_ref().map(ToString::to_string).unwrap_or_default()))
    }
}
