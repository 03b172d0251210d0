//! Extension artifacts for tests: those built from source, and generated ones with deliberate faults.

use std::fmt::Write as _;
use std::path::PathBuf;

/// The form of an artifact.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    /// A WASM component.
    Component,
    /// A native library.
    Native,
}

impl Form {
    /// Returns the file extension of this form.
    #[must_use]
    pub fn file_extension(self) -> &'static str {
        match self {
            Self::Component => "wasm",
            Self::Native => "so",
        }
    }
}

/// Returns the path of the artifact built from the crate `name`.
#[must_use]
pub fn path(name: &str, form: Form) -> PathBuf {
    weir_guests::path(&format!("{name}.{}", form.file_extension()))
}

/// Reads a built artifact.
///
/// # Panics
/// Panics if it is missing.
#[must_use]
pub fn read(name: &str, form: Form) -> Vec<u8> {
    std::fs::read(path(name, form)).expect("the built artifact is readable")
}

/// Returns the checksum that identifies an artifact in weir: CRC32 as eight hex digits.
#[must_use]
pub fn crc32(artifact: &[u8]) -> String {
    format!("{:08x}", crc32fast::hash(artifact))
}

/// Returns invalid artifacts, each with a label for its fault. `component` and `library` are valid artifacts
/// of the class `class`, from which some of them are derived.
#[must_use]
pub fn invalid(class: &str, component: &[u8], library: &[u8]) -> Vec<(&'static str, Vec<u8>)> {
    vec![
        ("empty", Vec::new()),
        ("cut in half", component[..component.len() / 2].to_vec()),
        ("random bytes", noise(1024)),
        ("an HTML page", b"<!DOCTYPE html><html><body>404 Not Found</body></html>\n".to_vec()),
        ("for another CPU", for_another_cpu(library)),
        ("a core module", b"\0asm\x01\0\0\0".to_vec()),
        (
            "of another world",
            component_text("(component (core module $m) (core instance $i (instantiate $m)))"),
        ),
        ("of another contract", with_describe(class, "2.0.0", "(i32.const 0)")),
        ("trapping in describe", with_describe(class, "1.0.0", "unreachable")),
        ("looping in describe", with_describe(class, "1.0.0", "(loop $for_ever (br $for_ever)) unreachable")),
        ("looping in configure", looping_in_configure(class)),
    ]
}

fn looping_in_configure(class: &str) -> Vec<u8> {
    let result = "(i32.const 8192))\n";
    component_text(
        &constant_filter_wat(class, 0).replace(result, &format!("(loop $for_ever (br $for_ever)) {result}")),
    )
}

/// Returns deterministic pseudo-random bytes.
fn noise(n: usize) -> Vec<u8> {
    let mut state = 0x9e37_79b9_7f4a_7c15_u64;
    let mut byte = || {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        state.to_be_bytes()[0]
    };
    (0..n).map(|_| byte()).collect()
}

/// Changes the machine type in the library's ELF header from x86-64 to AArch64, or vice versa.
fn for_another_cpu(library: &[u8]) -> Vec<u8> {
    const MACHINE_AT: usize = 18;
    const X86_64: u8 = 62;
    const AARCH64: u8 = 183;
    let mut library = library.to_vec();
    library[MACHINE_AT] = if library[MACHINE_AT] == X86_64 { AARCH64 } else { X86_64 };
    library
}

/// Builds a filter whose configuration schema requires `minutes`. Only `describe` is implemented.
///
/// # Panics
/// Never panics: the generated text is a valid component.
#[must_use]
pub fn requiring_minutes(class: &str) -> Vec<u8> {
    let description = format!(
        r#"{{"class":"{class}","kinds":["filter"],"version":"1","contract":"1.0","schema":{{"type":"object","required":["minutes"]}}}}"#
    );
    // `describe` returns a pointer to the address and length of its text.
    let text = description.replace('"', "\\22");
    let length = little_endian(description.len());
    let data = format!(r#"(data (i32.const 0) "\10\00\00\00{length}") (data (i32.const 16) "{text}")"#);
    with_memory(class, "1.0.0", &data, "(i32.const 0)")
}

/// Builds a filter that registers and configures normally, but traps on every batch.
///
/// # Panics
/// Never panics: the generated text is a valid component.
#[must_use]
pub fn trapping(class: &str) -> Vec<u8> {
    filter(class, "trapping", "[]", "unreachable", "")
}

/// Builds a filter like [`trapping`] that loops forever on every batch.
///
/// # Panics
/// Never panics: the generated text is a valid component.
#[must_use]
pub fn looping(class: &str) -> Vec<u8> {
    filter(class, "looping", "[]", "(loop $for_ever (br $for_ever)) unreachable", "")
}

/// Builds a filter like [`trapping`] that grows its memory to the limit on every batch.
///
/// # Panics
/// Never panics: the generated text is a valid component.
#[must_use]
pub fn growing(class: &str) -> Vec<u8> {
    let grow = "(loop $more (br_if $more (i32.ne (memory.grow (i32.const 16)) (i32.const -1)))) unreachable";
    filter(class, "growing", "[]", grow, "")
}

/// Builds a filter like [`growing`] that grows a table instead of its memory.
///
/// # Panics
/// Never panics: the generated text is a valid component.
#[must_use]
pub fn growing_a_table(class: &str) -> Vec<u8> {
    let grow = "(loop $more (br_if $more (i32.ne (table.grow (ref.null func) (i32.const 4096)) (i32.const -1)))) unreachable";
    filter(class, "growing a table", "[]", grow, "(table 1 funcref)")
}

/// Builds a filter like [`trapping`] that returns `bytes` verdict bytes for every batch, even if that exceeds
/// its memory.
///
/// # Panics
/// Never panics: the generated text is a valid component.
#[must_use]
pub fn returning_bytes(class: &str, bytes: u32) -> Vec<u8> {
    let result = format!(
        "(i32.store (i32.const 12288) (i32.const 0))
         (i32.store (i32.const 12292) (i32.const 65536))
         (i32.store (i32.const 12296) (i32.const {bytes}))
         (i32.const 12288)"
    );
    filter(class, "answering", "[]", &result, "")
}

/// Builds a filter that requires 4 GiB of memory at instantiation.
///
/// # Panics
/// Never panics: the generated text is a valid component.
#[must_use]
pub fn starting_with_4_gib(class: &str) -> Vec<u8> {
    filter(class, "starting large", "[]", "unreachable", "(memory 65536)")
}

/// Builds a component with an import that no contract version defines.
///
/// # Panics
/// Panics if its source file is missing.
#[must_use]
pub fn with_unknown_import() -> Vec<u8> {
    let text = crate::workspace().join("tests/wat/unknown-import.wat");
    wat::parse_file(text).expect("the text is a valid component")
}

/// Builds a filter that reads no fields and accepts every message.
///
/// # Panics
/// Never panics: the generated text is a valid component.
#[must_use]
pub fn accepting(class: &str) -> Vec<u8> {
    // Return success and one zero byte per message; the second word of the batch is the message count. The
    // zeros come from a region far above anything that is written.
    let zeros = 60 * 65536;
    filter(
        class,
        "accepting",
        "[]",
        &format!(
            "(i32.store (i32.const 12288) (i32.const 0))
             (i32.store (i32.const 12292) (i32.const {zeros}))
             (i32.store (i32.const 12296) (i32.load offset=4 (local.get 0)))
             (i32.const 12288)"
        ),
        "",
    )
}

/// Builds a filter that spends about ten microseconds per message and filters out all of them.
///
/// # Panics
/// Never panics: the generated text is a valid component.
#[must_use]
pub fn costly(class: &str) -> Vec<u8> {
    let ones = 60 * 65536;
    let judge = format!(
        "(local $n i32) (local $left i32)
         (local.set $left (i32.mul (local.tee $n (i32.load offset=4 (local.get 0))) (i32.const 20000)))
         (loop $again (br_if $again (local.tee $left (i32.sub (local.get $left) (i32.const 1)))))
         (memory.fill (i32.const {ones}) (i32.const 1) (local.get $n))
         (i32.store (i32.const 12288) (i32.const 0))
         (i32.store (i32.const 12292) (i32.const {ones}))
         (i32.store (i32.const 12296) (local.get $n))
         (i32.const 12288)"
    );
    filter(class, "costly", "[]", &judge, "")
}

/// Builds a filter of about 1 MB that registers and configures normally, but is slow to compile. Its
/// functions keep more values live across many branches than a CPU has registers.
///
/// # Panics
/// Never panics: the generated text is a valid component.
#[must_use]
pub fn hard_to_compile(class: &str) -> Vec<u8> {
    const FUNCTIONS: usize = 40;
    const LOCALS: usize = 200;
    const BRANCHES: usize = 1500;
    let mut more = String::new();
    for function in 0..FUNCTIONS {
        let _ = write!(more, "(func (export \"hard-{function}\") (param i64) (result i64)");
        let _ = write!(more, "(local {})", "i64 ".repeat(LOCALS));
        for n in 0..BRANCHES {
            // The steps are coprime to the number of locals, so each of them visits every local.
            let [from, to, with] = [7, 11, 13].map(|step| (n * step + function) % LOCALS);
            let _ = write!(
                more,
                "(if (i64.eqz (local.get {from})) (then (local.set {to} \
                 (i64.mul (i64.add (local.get {to}) (local.get {with})) (i64.const {n})))))"
            );
        }
        more.push_str("(local.get 0))");
    }
    filter(class, "hard", "[]", "unreachable", &more)
}

/// Appends a custom section containing `salt`, which changes the component's bytes but not its behaviour.
#[must_use]
pub fn salted(component: &[u8], salt: u64) -> Vec<u8> {
    // A custom section has ID 0, followed by its size, its length-prefixed name and arbitrary content.
    let mut section = vec![0, 13, 4, b's', b'a', b'l', b't'];
    section.extend_from_slice(&salt.to_le_bytes());
    [component, &section].concat()
}

/// Builds a filter that accepts every message, but returns three verdicts too many if any `do` property in
/// the batch contains a `b`.
///
/// # Panics
/// Never panics: the generated text is a valid component.
#[must_use]
pub fn returning_extra_verdicts(class: &str) -> Vec<u8> {
    let judge = r#"(local $at i32) (local $end i32) (local $excess i32)
        ;; Scan the strings from the first column to the end of the batch.
        (local.set $at (i32.add (local.get 0) (i32.load (i32.add (local.get 0) (i32.const 28)))))
        (local.set $end (i32.add (local.get 0) (local.get 1)))
        (block $done
            (loop $next
                (br_if $done (i32.ge_u (local.get $at) (local.get $end)))
                (if (i32.eq (i32.load8_u (local.get $at)) (i32.const 98))
                    (then (local.set $excess (i32.const 3))))
                (local.set $at (i32.add (local.get $at) (i32.const 1)))
                (br $next)))
        ;; Return success and one zero per message, plus the excess.
        (i32.store (i32.const 12288) (i32.const 0))
        (i32.store (i32.const 12292) (i32.const 32768))
        (i32.store (i32.const 12296)
            (i32.add (i32.load (i32.add (local.get 0) (i32.const 4))) (local.get $excess)))
        (i32.const 12288)"#;
    filter(class, "answering badly", r#"[{"property":"do"}]"#, judge, "")
}

/// Returns the WAT source of a filter that gives every message the same verdict: 0 accepts, 1 filters out, 3
/// returns an error.
#[must_use]
pub fn constant_filter_wat(class: &str, verdict: u8) -> String {
    constant_filter_text(class, verdict, "[]")
}

/// Builds a filter that declares a payload path as an integer, and rejects every message.
///
/// # Panics
/// Never panics: the generated text is a valid component.
#[must_use]
pub fn rejecting_with_path(class: &str, path: &str) -> Vec<u8> {
    component_text(&constant_filter_text(class, 1, &format!(r#"[{{"payload":"{path}","as":"i64"}}]"#)))
}

fn constant_filter_text(class: &str, verdict: u8, reads: &str) -> String {
    // The second word of a batch is the message count. The result holds the address and the number of the
    // verdicts.
    let judge = format!(
        "(memory.fill (i32.const 12288) (i32.const {verdict}) (i32.load offset=4 (local.get 0)))
         (i32.store (i32.const 4100) (i32.const 12288))
         (i32.store (i32.const 4104) (i32.load offset=4 (local.get 0)))
         (i32.const 4096)"
    );
    filter_text(class, "1", reads, &judge, "")
}

fn filter(class: &str, version: &str, reads: &str, judge: &str, more: &str) -> Vec<u8> {
    component_text(&filter_text(class, version, reads, judge, more))
}

fn filter_text(class: &str, version: &str, reads: &str, judge: &str, more: &str) -> String {
    let description = format!(
        r#"{{"class":"{class}","kinds":["filter"],"version":"{version}","contract":"1.0","schema":{{"type":"object"}}}}"#
    );
    let (length, text) = (little_endian(description.len()), description.replace('"', "\\22"));
    let (reads_length, reads) = (little_endian(reads.len()), reads.replace('"', "\\22"));
    format!(
        r#"(component
            (core module $m
                (memory (export "memory") 64)
                (data (i32.const 0) "\10\00\00\00{length}") (data (i32.const 16) "{text}")
                ;; Result of `configure`: success and the fields that the filter reads.
                (data (i32.const 8192) "\00\00\00\00\10\20\00\00{reads_length}") (data (i32.const 8208) "{reads}")
                ;; Batches are allocated in the mebibyte after the static data.
                (func (export "realloc") (param i32 i32 i32 i32) (result i32) (i32.const 65536))
                (func (export "describe") (result i32) (i32.const 0))
                (func (export "configure") (param i32 i32) (result i32) (i32.const 8192))
                (func (export "judge") (param i32 i32) (result i32) {judge})
                {more})
            (core instance $i (instantiate $m))
            (func $describe (result string)
                (canon lift (core func $i "describe") (memory (core memory $i "memory")) (realloc (core func $i "realloc"))))
            (func $configure (param "config" string) (result (result string (error string)))
                (canon lift (core func $i "configure") (memory (core memory $i "memory")) (realloc (core func $i "realloc"))))
            (func $judge (param "batch" (list u8)) (result (result (list u8) (error string)))
                (canon lift (core func $i "judge") (memory (core memory $i "memory")) (realloc (core func $i "realloc"))))
            (instance $meta (export "describe" (func $describe)) (export "configure" (func $configure)))
            (instance $filter (export "judge" (func $judge)))
            (export "weir:extension/meta@1.0.0" (instance $meta))
            (export "weir:extension/filter@1.0.0" (instance $filter)))"#
    )
}

/// Encodes a length as four little-endian bytes in WAT string syntax.
fn little_endian(length: usize) -> String {
    let length = u32::try_from(length).expect("the length fits in u32");
    length.to_le_bytes().iter().map(|byte| format!("\\{byte:02x}")).collect()
}

/// Builds a component that exports the filter interfaces at `version`, with `body` as the body of `describe`.
fn with_describe(class: &str, version: &str, body: &str) -> Vec<u8> {
    with_memory(class, version, "", body)
}

fn with_memory(class: &str, version: &str, data: &str, body: &str) -> Vec<u8> {
    component_text(&format!(
        r#"(component
            ;; {class}
            (core module $m
                (memory (export "memory") 1)
                {data}
                (func (export "realloc") (param i32 i32 i32 i32) (result i32) unreachable)
                (func (export "describe") (result i32) {body})
                (func (export "call") (param i32 i32) (result i32) unreachable))
            (core instance $i (instantiate $m))
            (func $describe (result string)
                (canon lift (core func $i "describe") (memory (core memory $i "memory")) (realloc (core func $i "realloc"))))
            (func $configure (param "config" string) (result (result string (error string)))
                (canon lift (core func $i "call") (memory (core memory $i "memory")) (realloc (core func $i "realloc"))))
            (func $judge (param "batch" (list u8)) (result (result (list u8) (error string)))
                (canon lift (core func $i "call") (memory (core memory $i "memory")) (realloc (core func $i "realloc"))))
            (instance $meta (export "describe" (func $describe)) (export "configure" (func $configure)))
            (instance $filter (export "judge" (func $judge)))
            (export "weir:extension/meta@{version}" (instance $meta))
            (export "weir:extension/filter@{version}" (instance $filter)))"#
    ))
}

fn component_text(text: &str) -> Vec<u8> {
    wat::parse_str(text).expect("the text is a valid component")
}
