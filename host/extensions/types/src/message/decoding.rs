//! The declared paths, and the fields `decoded-payload` and `decoded-key`. They are computed for one filter and the messages
//! that reach it, and a message that cannot be decoded, or has another type at a path, fails without a call.

use std::sync::Arc;
use std::time::Duration;

use weir_plugin_api::native::Slot;
use weir_schema::decode::{Budget, Format, Selection, Undecodable, Value};
use weir_text::Reason;

use super::payload_path::Computed;
use super::{Column, ColumnMapping, Field, Messages, PayloadPath};
use crate::clock::Stopwatch;
use crate::filter::shown_values;
use crate::{CallFailure, CallFailureKind, MessageFilter, Rewrite, Verdict, YIELD_INTERVAL, yield_cpu};

/// Size of the computed text at which the filter is called with the messages so far.
const MAX_CALL_BYTES: usize = 1 << 20;

/// Time after which no further message of a batch is decoded. The caller then continues with smaller batches.
const DECODING_TIMEOUT: Duration = Duration::from_millis(500);

/// A filter that reads a decoded field.
pub struct Decoding {
    filter: Box<dyn MessageFilter>,
    fields: Arc<[Field]>,
    /// Those that are decoded.
    computed: Vec<Field>,
    /// For each of them, whether its text counts towards the budget. The whole payload and the key can each be had once
    /// for the cost of decoding them.
    is_charged: Vec<bool>,
    /// The parts of the payload that they need.
    selection: Option<Selection>,
    mapping: Option<ColumnMapping>,
    report: Box<dyn Fn(&Reason) + Send>,
}

fn is_computed(field: &Field) -> bool {
    matches!(field, Field::DecodedPayload | Field::DecodedKey | Field::Path(_))
}

/// Returns the parts of the payload that `fields` need, if any.
fn selection_of(fields: &[Field]) -> Option<Selection> {
    let mut selection = fields.contains(&Field::DecodedPayload).then_some(Selection::Whole);
    for path in Field::paths(fields) {
        *selection.get_or_insert_default().add(&path.names) = Selection::Whole;
    }
    selection
}

impl Decoding {
    /// Returns the fields that a batch needs for a filter that declares `fields`.
    pub fn batch_fields(fields: &Arc<[Field]>) -> Arc<[Field]> {
        if !fields.iter().any(is_computed) {
            return Arc::clone(fields);
        }
        let stored = Vec::from_iter(fields.iter().filter(|field| !matches!(field, Field::Path(_))).cloned());
        let sources = [Field::Payload, Field::Encoding, Field::Key];
        Field::union([&stored, &sources[..2 + usize::from(fields.contains(&Field::DecodedKey))]].into_iter())
    }

    /// Wraps a filter if its `fields` include a decoded one. `report` receives the reason for each message that
    /// cannot be decoded.
    pub fn around(
        filter: Box<dyn MessageFilter>,
        fields: &Arc<[Field]>,
        report: impl Fn(&Reason) + Send + 'static,
    ) -> Box<dyn MessageFilter> {
        let computed = Vec::from_iter(fields.iter().filter(|field| is_computed(field)).cloned());
        if computed.is_empty() {
            return filter;
        }
        let selection = selection_of(fields);
        let is_charged = |(index, field): (usize, &Field)| {
            matches!(field, Field::Path(_)) || computed[..index].contains(field)
        };
        let is_charged = computed.iter().enumerate().map(is_charged).collect();
        let (fields, report) = (Arc::clone(fields), Box::new(report));
        Box::new(Self { filter, fields, computed, is_charged, selection, mapping: None, report })
    }

    /// Appends a cell for each computed field, and returns the size of their text. `complete` is the last format that was
    /// found to have all required paths.
    fn decode<'m>(
        &self,
        messages: &'m Messages<'_>,
        row: u32,
        cells: &mut Vec<Computed<'m>>,
        complete: &mut Option<&'m Format>,
    ) -> Result<usize, Undecodable> {
        let ((format, message), budget) = (messages.encoded(row)?, &mut Budget::default());
        let (payload, selection) = match &self.selection {
            Some(selection) => (format.payload(&message, selection, budget)?, selection),
            None => (Value::Null, &Selection::Whole),
        };
        let mut bytes = 0;
        for (field, is_charged) in self.computed.iter().zip(&self.is_charged) {
            let cell = match field {
                Field::Path(path) => match path.value_in(&payload, selection)? {
                    Some(cell) => cell,
                    // A tombstone has no fields under any schema.
                    None if !path.is_required || payload == Value::Null => Computed::Missing,
                    None => self.check_schemas(path, format, complete).map(|()| Computed::Missing)?,
                },
                Field::DecodedKey => Computed::Text(format.key(&message, budget)?.to_string().into()),
                _ => Computed::Text(payload.to_string().into()),
            };
            if let Computed::Text(text) = &cell {
                bytes += text.len();
                if *is_charged {
                    budget
                        .charge_text(text.len())
                        .map_err(|error| format!("cannot read {field}: {error}"))?;
                }
            }
            cells.push(cell);
        }
        Ok(bytes)
    }

    /// Fails if the schemas lack a required path, which the payload lacks too.
    fn check_schemas<'m>(
        &self,
        path: &PayloadPath,
        format: &'m Format,
        complete: &mut Option<&'m Format>,
    ) -> Result<(), Undecodable> {
        if complete.is_some_and(|known| std::ptr::eq(known, format)) {
            return Ok(());
        }
        if path.is_gone_from(format) {
            return Err(format!(
                "{path} is in neither the message nor its schemas; if the field was renamed, correct the extension or \
                 give the field an alias, and otherwise declare the path as optional"
            )
            .into());
        }
        if !Field::paths(&self.computed).any(|other| other.is_gone_from(format)) {
            *complete = Some(format);
        }
        Ok(())
    }

    fn evaluate_rows(
        &mut self,
        messages: &Messages<'_>,
        rows: &[u32],
        verdicts: &mut Vec<Verdict>,
    ) -> Result<(), CallFailure> {
        let (mut stopwatch, mut active) = (Stopwatch::start(false), Duration::ZERO);
        let (mut cells, mut first, mut bytes) = (Vec::with_capacity(rows.len() * self.computed.len()), 0, 0);
        let mut complete = None;
        for (index, &row) in rows.iter().enumerate() {
            if active > DECODING_TIMEOUT {
                let reason =
                    format!("decoding {} messages took longer than {DECODING_TIMEOUT:?}", rows.len());
                return Err(CallFailure::new(CallFailureKind::Deadline, reason));
            }
            let failure =
                self.decode(messages, row, &mut cells, &mut complete).map(|more| bytes += more).err();
            if stopwatch.last_lap().elapsed() > YIELD_INTERVAL {
                yield_cpu();
                active += stopwatch.lap();
            }
            // Reasons are matched with failed messages by their order, so earlier messages go first.
            if failure.is_some() || bytes >= MAX_CALL_BYTES || index + 1 == rows.len() {
                active += stopwatch.lap();
                self.call(messages, &rows[first..index + usize::from(failure.is_none())], &cells, verdicts)?;
                cells.clear();
                (stopwatch, first, bytes) = (Stopwatch::start(false), index + 1, 0);
            }
            if let Some(Undecodable(reason)) = failure {
                (self.report)(&reason);
                verdicts.push(Verdict::Failed);
            }
        }
        Ok(())
    }

    /// Calls the filter with a batch of its own. `cells` has the computed ones of each row.
    fn call(
        &mut self,
        messages: &Messages<'_>,
        rows: &[u32],
        cells: &[Computed<'_>],
        verdicts: &mut Vec<Verdict>,
    ) -> Result<(), CallFailure> {
        if rows.is_empty() {
            return Ok(());
        }
        let mapping = ColumnMapping::of(&mut self.mapping, &self.fields, messages.fields());
        let mut batch = Messages::new(Arc::clone(&self.fields));
        batch.append(rows.len());
        batch.fill_payloads(0, rows.iter().map(|row| messages.payload(*row).cloned().unwrap_or_default()));
        let mut computed = 0..;
        for ((column, field), source) in batch.columns.iter_mut().zip(&*self.fields).zip(mapping.columns()) {
            let index = is_computed(field).then(|| computed.next()).flatten();
            let slots = rows.iter().zip(cells.chunks_exact(self.computed.len())).map(|(row, cells)| {
                match (index.map(|index: usize| &cells[index]), source) {
                    (Some(Computed::Text(text)), _) => Slot::text(text),
                    (Some(Computed::Number(number)), _) => Slot::number(*number),
                    (None, Some(source)) => messages.column(source).cell(*row as usize).slot(),
                    (Some(Computed::Missing), _) | (None, None) => Slot::MISSING,
                }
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
    /// Returns the declared paths among `fields` with their values in one message, for an explanation.
    pub fn path_values(&self, row: u32, fields: &[Field]) -> Vec<(String, String)> {
        let Some(selection) = selection_of(fields) else { return Vec::new() };
        let payload = self
            .encoded(row)
            .ok()
            .and_then(|(format, message)| format.payload(&message, &selection, &mut Budget::default()).ok());
        let value = |path: &PayloadPath| match &payload {
            Some(payload) => path.show(payload, &selection),
            None => Some("(cannot be decoded)".to_owned()),
        };
        shown_values(Field::paths(fields).map(|path| (path.to_string(), value(path))))
    }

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
