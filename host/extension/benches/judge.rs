//! What a judgement costs, against a direct call of the same function.
//!
//! A message is six borrowed pairs of name and value; building the view of a batch is part of what is measured.
//! What the entry adds that messages lie in, and a chain of several filters, is measured by the bench `chain` of
//! weir itself.
//!
//! Run by `make bench`; exits with 1 when a bar is not held.

use std::hint::black_box;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;

use bytes::Bytes;
use weir_extension::{CHILD, Field, FilterAndFields, Messages, Verdict, child_main, opened};

#[path = "shared/turns.rs"]
mod turns;
use turns::{Alternative, Message, baseline, compare, messages, values};

/// weir's own.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// What a native library may cost, with the view built and with one that is there, in direct calls.
const NATIVE_BAR: f64 = 1.35;
const NATIVE_SHARED_BAR: f64 = 0.7;

/// What a component may cost at a batch of 256: with two columns of text, and with one of text and one of
/// numbers.
const COMPONENT_BAR: f64 = 2.2;
const NUMBERS_BAR: f64 = 1.8;

/// Of each message, where payloads are read.
const PAYLOAD: usize = 1024;

/// How the view of a batch is made.
type New = fn(Arc<[Field]>) -> Messages<'static>;

/// The form of an artifact, its file's extension, and the view that the host makes for it.
const FORMS: [(&str, &str, New); 2] =
    [("native", "so", Messages::new), ("component", "wasm", Messages::for_components)];

fn passed(verdicts: &[Verdict]) -> usize {
    verdicts.iter().filter(|verdict| **verdict == Verdict::Accept).count()
}

/// Builds views of `batch` messages and has them judged.
fn judged<'a>(
    (mut filter, fields): FilterAndFields,
    new: New,
    messages: &'a [Message<'a>],
    batch: usize,
) -> impl FnMut() -> usize + 'a {
    let mut view: Option<Messages<'a>> = Some(new(fields).recycle());
    let mut verdicts = Vec::new();
    let rows: Vec<u32> = (0..batch as u32).collect();
    move || {
        let mut n = 0;
        for some in messages.chunks(batch) {
            let mut filled = view.take().expect("put back below");
            fill(&mut filled, some);
            verdicts.clear();
            filter.judge(&filled, &rows[..some.len()], &mut verdicts).expect("the guest judges all messages");
            n += passed(&verdicts);
            view = Some(filled.recycle());
        }
        n
    }
}

/// As [`judged`] all at once, with a view that is already there: what a further filter of a chain costs.
fn judged_again<'a>(
    (mut filter, fields): FilterAndFields,
    new: New,
    messages: &'a [Message<'a>],
) -> impl FnMut() -> usize + 'a {
    let mut view = new(fields).recycle();
    fill(&mut view, messages);
    let mut verdicts = Vec::new();
    let rows: Vec<u32> = (0..messages.len() as u32).collect();
    move || {
        verdicts.clear();
        filter.judge(&view, &rows, &mut verdicts).expect("the guest judges all messages");
        passed(&verdicts)
    }
}

/// As [`judged`] at 256, of messages that have a payload.
fn with_payload<'a>(
    (mut filter, fields): FilterAndFields,
    new: New,
    messages: &'a [Message<'a>],
    payload: &'a Bytes,
) -> impl FnMut() -> usize + 'a {
    let mut view: Option<Messages<'a>> = Some(new(fields).recycle());
    let mut verdicts = Vec::new();
    let rows: Vec<u32> = (0..messages.len() as u32).collect();
    move || {
        let mut filled = view.take().expect("put back below");
        for _ in messages {
            filled.row().payload(payload);
        }
        filled.fill_properties(0, messages.iter().map(Vec::as_slice));
        verdicts.clear();
        filter.judge(&filled, &rows, &mut verdicts).expect("the guest judges all messages");
        view = Some(filled.recycle());
        passed(&verdicts)
    }
}

/// The view of some messages.
#[inline(always)]
fn fill<'a>(view: &mut Messages<'a>, messages: &[Message<'a>]) {
    let first = view.append(messages.len());
    view.fill_properties(first, messages.iter().map(Vec::as_slice));
}

/// Builds views and judges nothing.
fn viewed<'a>(fields: Arc<[Field]>, new: New, messages: &'a [Message<'a>]) -> impl FnMut() -> usize + 'a {
    let mut view: Option<Messages<'a>> = Some(new(fields).recycle());
    move || {
        let mut filled = view.take().expect("put back below");
        fill(&mut filled, messages);
        view = Some(black_box(filled).recycle());
        0
    }
}

fn main() -> ExitCode {
    if std::env::var_os(CHILD).is_some() {
        return child_main();
    }
    let target = std::env::var_os("CARGO_TARGET_DIR")
        .map_or_else(|| concat!(env!("CARGO_MANIFEST_DIR"), "/../../target").into(), PathBuf::from);
    let folder = tempfile::tempdir().expect("a temporary folder");
    let open = |name: &str, extension: &str| -> FilterAndFields {
        let file = format!("{name}.{extension}");
        let opened = opened(&target.join("guests").join(&file), "{}", folder.path());
        opened.unwrap_or_else(|reason| panic!("{file}: {reason} (run `make guests` first)"))
    };
    let values = values();
    let messages = messages(&values);
    let payload = Bytes::from([vec![b'{'], vec![b'x'; PAYLOAD - 1]].concat());

    let mut alternatives = vec![baseline(&messages)];
    for (form, file, new) in FORMS {
        let component = form == "component";
        for batch in [1, 16, 256] {
            let run = judged(open("urgent-west", file), new, &messages, batch);
            let bar = (batch == 256).then_some(if component { COMPONENT_BAR } else { NATIVE_BAR });
            alternatives.push(Alternative { bar, ..Alternative::new(form, batch, run) });
        }
        let run = judged_again(open("urgent-west", file), new, &messages);
        let bar = (!component).then_some(NATIVE_SHARED_BAR);
        alternatives.push(Alternative { bar, ..Alternative::new(&format!("{form}, view there"), 256, run) });
        let run = judged(open("urgent-number", file), new, &messages, 256);
        let bar = component.then_some(NUMBERS_BAR);
        alternatives.push(Alternative { bar, ..Alternative::new(&format!("{form}, a number"), 256, run) });
        let run = with_payload(open("urgent-payload", file), new, &messages, &payload);
        alternatives.push(Alternative::new(&format!("{form}, 1 KiB of payload"), 256, run));
    }
    // Beside a native library a component is given what that is given.
    let run = judged(open("urgent-west", "wasm"), Messages::new, &messages, 256);
    alternatives.push(Alternative::new("component beside native", 256, run));
    // The view alone: how much of the rest is not the form's.
    let fields: Arc<[Field]> = ["region", "priority"].map(|name| Field::Property(name.into())).into();
    for (form, _, new) in FORMS {
        let run = viewed(fields.clone(), new, &messages);
        alternatives.push(Alternative::new(&format!("the view alone, {form}"), 256, run));
    }
    if compare(alternatives) { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
