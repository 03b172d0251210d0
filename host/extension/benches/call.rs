//! Benchmark of filter evaluation, compared with a direct call of the same function.
//!
//! A message is six borrowed name-value pairs. Building the batch view is included in the measurement. The
//! `chain` benchmark of the `weir` crate measures the added cost of the enclosing entry and of a chain of
//! several filters.
//!
//! Run by `make bench`. Exits with status 1 if a target is missed.

use std::hint::black_box;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;

use bytes::Bytes;
use weir_extension::{CHILD_TASK_ENV, Field, FilterAndFields, Messages, Verdict, child_main, open_filter};

#[path = "shared/turns.rs"]
mod turns;
use turns::{Alternative, Message, baseline, compare, messages, values};

/// The allocator that weir uses.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Targets for a native library, as multiples of a direct call: including view construction, and with an
/// existing view.
const NATIVE_TARGET: f64 = 1.35;
const NATIVE_SHARED_TARGET: f64 = 0.7;

/// Targets for a component at a batch size of 256: with two text columns, and with one text and one number
/// column.
const COMPONENT_TARGET: f64 = 2.2;
const NUMBERS_TARGET: f64 = 1.8;

/// Payload size in bytes, for filters that read payloads.
const PAYLOAD_BYTES: usize = 1024;

/// Constructor of a batch view.
type NewView = fn(Arc<[Field]>) -> Messages<'static>;

/// Artifact form, file extension, and the view constructor that the host uses for that form.
const FORMS: [(&str, &str, NewView); 2] =
    [("native", "so", Messages::new), ("component", "wasm", Messages::for_components)];

fn count_accepted(verdicts: &[Verdict]) -> usize {
    verdicts.iter().filter(|verdict| **verdict == Verdict::Accept).count()
}

/// Returns a closure that builds views of `batch` messages and evaluates them.
fn evaluator<'a>(
    (mut filter, fields): FilterAndFields,
    new: NewView,
    messages: &'a [Message<'a>],
    batch: usize,
) -> impl FnMut() -> usize + 'a {
    let mut view: Option<Messages<'a>> = Some(new(fields).recycle());
    let mut verdicts = Vec::new();
    let rows: Vec<u32> = (0..batch as u32).collect();
    move || {
        let mut n = 0;
        for chunk in messages.chunks(batch) {
            let mut filled = view.take().expect("the view is restored after each batch");
            fill(&mut filled, chunk);
            verdicts.clear();
            filter
                .evaluate(&filled, &rows[..chunk.len()], &mut verdicts)
                .expect("the guest evaluates all messages");
            n += count_accepted(&verdicts);
            view = Some(filled.recycle());
        }
        n
    }
}

/// Returns a closure that evaluates all messages in an existing view. This is the cost of each additional
/// filter in a chain.
fn shared_view_evaluator<'a>(
    (mut filter, fields): FilterAndFields,
    new: NewView,
    messages: &'a [Message<'a>],
) -> impl FnMut() -> usize + 'a {
    let mut view = new(fields).recycle();
    fill(&mut view, messages);
    let mut verdicts = Vec::new();
    let rows: Vec<u32> = (0..messages.len() as u32).collect();
    move || {
        verdicts.clear();
        filter.evaluate(&view, &rows, &mut verdicts).expect("the guest evaluates all messages");
        count_accepted(&verdicts)
    }
}

/// Like [`evaluator`] at a batch size of 256, for messages with a payload.
fn with_payload<'a>(
    (mut filter, fields): FilterAndFields,
    new: NewView,
    messages: &'a [Message<'a>],
    payload: &'a Bytes,
) -> impl FnMut() -> usize + 'a {
    let mut view: Option<Messages<'a>> = Some(new(fields).recycle());
    let mut verdicts = Vec::new();
    let rows: Vec<u32> = (0..messages.len() as u32).collect();
    move || {
        let mut filled = view.take().expect("the view is restored after each batch");
        for _ in messages {
            filled.row().payload(payload);
        }
        filled.fill_properties(0, messages.iter().map(Vec::as_slice));
        verdicts.clear();
        filter.evaluate(&filled, &rows, &mut verdicts).expect("the guest evaluates all messages");
        view = Some(filled.recycle());
        count_accepted(&verdicts)
    }
}

/// Appends `messages` to the view.
#[inline(always)]
fn fill<'a>(view: &mut Messages<'a>, messages: &[Message<'a>]) {
    let first = view.append(messages.len());
    view.fill_properties(first, messages.iter().map(Vec::as_slice));
}

/// Returns a closure that builds views without evaluating them.
fn view_builder<'a>(
    fields: Arc<[Field]>,
    new: NewView,
    messages: &'a [Message<'a>],
) -> impl FnMut() -> usize + 'a {
    let mut view: Option<Messages<'a>> = Some(new(fields).recycle());
    move || {
        let mut filled = view.take().expect("the view is restored after each batch");
        fill(&mut filled, messages);
        view = Some(black_box(filled).recycle());
        0
    }
}

fn main() -> ExitCode {
    if std::env::var_os(CHILD_TASK_ENV).is_some() {
        return child_main();
    }
    let target = std::env::var_os("CARGO_TARGET_DIR")
        .map_or_else(|| concat!(env!("CARGO_MANIFEST_DIR"), "/../../target").into(), PathBuf::from);
    let directory = tempfile::tempdir().expect("failed to create a temporary directory");
    let open = |name: &str, extension: &str| -> FilterAndFields {
        let file = format!("{name}.{extension}");
        let opened = open_filter(&target.join("guests").join(&file), "{}", directory.path());
        opened.unwrap_or_else(|reason| panic!("{file}: {reason} (run `make guests` first)"))
    };
    let values = values();
    let messages = messages(&values);
    let payload = Bytes::from([vec![b'{'], vec![b'x'; PAYLOAD_BYTES - 1]].concat());

    let mut alternatives = vec![baseline(&messages)];
    for (form, file, new) in FORMS {
        let component = form == "component";
        for batch in [1, 16, 256] {
            let run = evaluator(open("urgent-west", file), new, &messages, batch);
            let max_ratio =
                (batch == 256).then_some(if component { COMPONENT_TARGET } else { NATIVE_TARGET });
            alternatives.push(Alternative { max_ratio, ..Alternative::new(form, batch, run) });
        }
        let run = shared_view_evaluator(open("urgent-west", file), new, &messages);
        let max_ratio = (!component).then_some(NATIVE_SHARED_TARGET);
        alternatives
            .push(Alternative { max_ratio, ..Alternative::new(&format!("{form}, existing view"), 256, run) });
        let run = evaluator(open("urgent-number", file), new, &messages, 256);
        let max_ratio = component.then_some(NUMBERS_TARGET);
        alternatives
            .push(Alternative { max_ratio, ..Alternative::new(&format!("{form}, number column"), 256, run) });
        let run = with_payload(open("urgent-payload", file), new, &messages, &payload);
        alternatives.push(Alternative::new(&format!("{form}, 1 KiB payload"), 256, run));
    }
    // In a chain with a native library, a component receives the view built for that library.
    let run = evaluator(open("urgent-west", "wasm"), Messages::new, &messages, 256);
    alternatives.push(Alternative::new("component, native view", 256, run));
    // View construction alone: the share of the cost that does not depend on the artifact form.
    let fields: Arc<[Field]> = ["region", "priority"].map(|name| Field::Property(name.into())).into();
    for (form, _, new) in FORMS {
        let run = view_builder(fields.clone(), new, &messages);
        alternatives.push(Alternative::new(&format!("view only, {form}"), 256, run));
    }
    if compare(alternatives) { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
