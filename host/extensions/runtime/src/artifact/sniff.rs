//! File type detection for artifacts, from their header and declared length. It runs before any child process
//! is started.

use weir_types::Form;

use self::NotAnArtifact::{Other, Truncated};

#[cfg(test)]
mod tests;

/// Why a file is not an artifact.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotAnArtifact {
    /// It may still be being written.
    #[error("the file is truncated: {0}")]
    Truncated(String),
    /// It is another kind of file.
    #[error("{0}")]
    Other(String),
}

/// Detects the artifact form of `bytes`.
///
/// # Errors
/// Fails if the bytes are truncated, or are neither a component nor a library for this machine. The error
/// names the detected file type.
pub fn sniff(bytes: &[u8]) -> Result<Form, NotAnArtifact> {
    let found: String = match bytes {
        [] => return Err(Other("the file is empty".into())),
        [0, b'a', b's', b'm', rest @ ..] => return wasm(bytes.len(), rest),
        [0x7f, b'E', b'L', b'F', ..] => return elf(bytes),
        [b'M', b'Z', ..] => "found a Windows program".into(),
        [0xfe | 0xcf, 0xed | 0xfa, ..] => "found a macOS library".into(),
        [0xca, 0xfe, 0xba, 0xbe, ..] => "found a Java class".into(),
        [b'P', b'K', 3, 4, ..] => "found a ZIP or JAR archive".into(),
        _ => match text(bytes) {
            Some(text) if is_html(text) => "found an HTML page (possibly from a failed download)".into(),
            Some(text) => format!("found text starting with {:?}", text.chars().take(24).collect::<String>()),
            None => format!("the first bytes are {:02x?}", &bytes[..bytes.len().min(4)]),
        },
    };
    Err(Other(format!("{found}; expected a WebAssembly component or an ELF library")))
}

/// Checks a WebAssembly file. `rest` follows the magic number: version and layer, then the sections.
fn wasm(len: usize, rest: &[u8]) -> Result<Form, NotAnArtifact> {
    match rest {
        // Layer 1, version 0d of the component model's binary format.
        [0x0d, 0, 1, 0, sections @ ..] => match missing_bytes(sections) {
            None => Ok(Form::Component),
            Some(missing) => Err(Truncated(format!(
                "it ends at byte {len}, but its last section ends at byte {}",
                len as u64 + missing
            ))),
        },
        [1, 0, 0, 0, ..] => Err(Other(
            "found a core WebAssembly module; expected a component: build it with the SDK, or wrap \
                 it with `wasm-tools component new`"
                .into(),
        )),
        [a, b, c, d, ..] => Err(Other(format!(
            "found WebAssembly version {a:02x} {b:02x} {c:02x} {d:02x}; expected a component (0d 00 \
                 01 00)"
        ))),
        _ => Err(Truncated(format!("the WebAssembly header ends at byte {len}"))),
    }
}

/// Returns how many bytes are missing from the last section. Each section is an id, a length and that many
/// bytes.
fn missing_bytes(mut sections: &[u8]) -> Option<u64> {
    while let [_, rest @ ..] = sections {
        let mut length = 0u64;
        let mut read = 0;
        loop {
            let Some(byte) = rest.get(read) else { return Some(1) };
            length |= u64::from(byte & 0x7f) << (7 * read);
            read += 1;
            // A length has at most five bytes. The compiler rejects longer encodings.
            if byte & 0x80 == 0 || read == 5 {
                break;
            }
        }
        let rest = &rest[read..];
        match usize::try_from(length).ok().and_then(|length| rest.get(length..)) {
            Some(next) => sections = next,
            None => return Some(length - rest.len() as u64),
        }
    }
    None
}

/// ELF `EM_*` machine numbers and their names, for error messages.
const MACHINES: [(u16, &str); 7] = [
    (3, "x86 (32 bits)"),
    (21, "PowerPC"),
    (22, "IBM S/390"),
    (40, "ARM (32 bits)"),
    (62, "x86-64"),
    (183, "aarch64"),
    (243, "RISC-V"),
];

#[cfg(target_arch = "x86_64")]
const MACHINE: u16 = 62;
#[cfg(target_arch = "aarch64")]
const MACHINE: u16 = 183;
#[cfg(target_arch = "riscv64")]
const MACHINE: u16 = 243;

/// Size of a 64-bit ELF header, in bytes.
const ELF_HEADER_BYTES: u64 = 64;

/// Checks an ELF file for defects that the dynamic loader would crash on or misreport. A truncated library is
/// mapped without error and raises SIGBUS when the missing part is accessed.
fn elf(bytes: &[u8]) -> Result<Form, NotAnArtifact> {
    let len = bytes.len();
    let u16_at = |at: usize| Some(u16::from_le_bytes(bytes.get(at..at + 2)?.try_into().ok()?));
    let u64_at = |at: usize| Some(u64::from_le_bytes(bytes.get(at..at + 8)?.try_into().ok()?));
    let truncated = || Truncated(format!("the ELF header ends at byte {len}"));
    let (Some(kind), Some(machine)) = (u16_at(16), u16_at(18)) else { return Err(truncated()) };
    if bytes[4] != 2 || bytes[5] != 1 || machine != MACHINE {
        let name = |machine: u16| {
            let known = MACHINES.iter().find(|(number, _)| *number == machine);
            known.map_or_else(|| format!("machine {machine}"), |(_, name)| (*name).to_owned())
        };
        return Err(Other(format!(
            "found an ELF file for {}; expected one for {}",
            name(machine),
            name(MACHINE)
        )));
    }
    if kind != 3 {
        return Err(Other("the ELF file is not a shared library; build it as a cdylib".into()));
    }
    let (Some(sections), Some(size), Some(count)) = (u64_at(40), u16_at(58), u16_at(60)) else {
        return Err(truncated());
    };
    // Linkers put the section headers last, so a file that contains them is complete.
    let end = sections.saturating_add(u64::from(size) * u64::from(count)).max(ELF_HEADER_BYTES);
    if end > len as u64 {
        return Err(Truncated(format!("it ends at byte {len}, but its headers end at byte {end}")));
    }
    Ok(Form::Native)
}

/// Returns the start of the file if it is text.
fn text(bytes: &[u8]) -> Option<&str> {
    let head = &bytes[..bytes.len().min(512)];
    let text = match std::str::from_utf8(head) {
        Ok(text) => text,
        // The prefix may end inside a UTF-8 character.
        Err(error) if error.error_len().is_none() => {
            std::str::from_utf8(&head[..error.valid_up_to()]).ok()?
        }
        Err(_) => return None,
    };
    (!text.chars().any(|c| c.is_control() && !c.is_ascii_whitespace())).then_some(text)
}

fn is_html(text: &str) -> bool {
    let head = text.trim_start_matches('\u{feff}').trim_start().to_ascii_lowercase();
    ["<!doctype html", "<html", "<head", "<!--"].iter().any(|tag| head.starts_with(tag))
}
