//! Text file decoding: UTF-8 or UTF-16, with any byte order mark and any line endings.

use std::borrow::Cow;
use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;

/// The largest file that [`read`] accepts, in MiB.
const MAX_FILE_MIB: u64 = 64;

pub(crate) const BYTE_ORDER_MARK: char = '\u{feff}';

/// The reason why input is not valid text. The message never quotes the input, which may be a secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TextError {
    /// The input has another encoding, such as Latin-1, or is binary data.
    #[error("line {line} is not valid UTF-8; save it as UTF-8")]
    NotUtf8 {
        /// Line number, counted from 1.
        line: usize,
    },
    /// The input has an odd number of bytes or an unpaired surrogate.
    #[error("it starts as UTF-16 but is not valid UTF-16; save it as UTF-8")]
    InvalidUtf16,
    /// The encoding is recognised but not supported.
    #[error("it is encoded as {0}; save it as UTF-8")]
    Unsupported(&'static str),
    /// Lines end with a bare carriage return. In a stream, that cannot be distinguished from a carriage
    /// return within a line.
    #[error("its lines end with a carriage return (CR) alone; save it with LF or CRLF line endings")]
    CarriageReturns,
}

impl From<TextError> for io::Error {
    fn from(error: TextError) -> Self {
        Self::new(io::ErrorKind::InvalidData, error)
    }
}

/// A supported text encoding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encoding {
    /// UTF-8 without a byte order mark.
    Utf8,
    /// UTF-8 with a byte order mark.
    Utf8WithBom,
    /// Little-endian UTF-16, which Windows PowerShell writes with `>`.
    Utf16Le,
    /// Big-endian UTF-16.
    Utf16Be,
}

impl Encoding {
    /// Detects the encoding from the first four bytes.
    ///
    /// # Errors
    /// Fails for UTF-32, and for UTF-16 without a byte order mark, which could also be binary data.
    pub fn detect(bytes: &[u8]) -> Result<Self, TextError> {
        match bytes {
            [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => Err(TextError::Unsupported("UTF-32")),
            [0xff, 0xfe, ..] => Ok(Self::Utf16Le),
            [0xfe, 0xff, ..] => Ok(Self::Utf16Be),
            [0xef, 0xbb, 0xbf, ..] => Ok(Self::Utf8WithBom),
            [1..=0x7f, 0, 1..=0x7f, 0, ..] | [0, 1..=0x7f, 0, 1..=0x7f, ..] => {
                Err(TextError::Unsupported("UTF-16 without a byte order mark"))
            }
            _ => Ok(Self::Utf8),
        }
    }

    /// Decodes bytes without normalising them. `line` is the number of their first line, for error messages.
    ///
    /// # Errors
    /// Fails if they are not valid in this encoding.
    pub fn decode(self, bytes: &[u8], line: usize) -> Result<Cow<'_, str>, TextError> {
        let unit = match self {
            Self::Utf16Le => u16::from_le_bytes,
            Self::Utf16Be => u16::from_be_bytes,
            Self::Utf8 | Self::Utf8WithBom => {
                return str::from_utf8(bytes).map(Cow::Borrowed).map_err(|error| {
                    let line_ends = bytes[..error.valid_up_to()].iter().filter(|byte| **byte == b'\n');
                    TextError::NotUtf8 { line: line + line_ends.count() }
                });
            }
        };
        let (pairs, []) = bytes.as_chunks() else { return Err(TextError::InvalidUtf16) };
        let text = char::decode_utf16(pairs.iter().copied().map(unit)).map(Result::ok);
        text.collect::<Option<String>>().map(Cow::Owned).ok_or(TextError::InvalidUtf16)
    }
}

/// Decodes text, removing the byte order mark and converting all line endings to LF.
///
/// # Errors
/// Fails if the input is neither UTF-8 nor UTF-16 with a byte order mark.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, TextError> {
    let text = Encoding::detect(bytes)?.decode(bytes, 1)?;
    if !text.starts_with(BYTE_ORDER_MARK) && !text.contains('\r') {
        return Ok(text);
    }
    Ok(text.trim_start_matches(BYTE_ORDER_MARK).replace("\r\n", "\n").replace('\r', "\n").into())
}

/// Reads and [decodes](decode) a file or a pipe.
///
/// # Errors
/// Fails if it cannot be read, is larger than 64 MiB, or is not text.
pub fn read(path: &Path) -> io::Result<String> {
    let mut bytes = Vec::new();
    File::open(path)?.take((MAX_FILE_MIB << 20) + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > MAX_FILE_MIB << 20 {
        return Err(io::Error::new(
            io::ErrorKind::FileTooLarge,
            format!("it is larger than {MAX_FILE_MIB} MiB"),
        ));
    }
    Ok(decode(&bytes)?.into_owned())
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// Returns `text` in each supported encoding.
    pub(crate) fn encodings(text: &str) -> Vec<Vec<u8>> {
        let with_bom = format!("\u{feff}{text}");
        let utf16 = |bytes: fn(u16) -> [u8; 2]| with_bom.encode_utf16().flat_map(bytes).collect();
        vec![text.into(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes), with_bom.into()]
    }

    #[test]
    fn all_encodings_and_line_endings_decode_to_the_same_text() {
        let text = "a = 'grüße 😀'\n\nb\n";
        for line_end in ["\n", "\r\n", "\r"] {
            for bytes in encodings(&text.replace('\n', line_end)) {
                assert_eq!(decode(&bytes).unwrap(), text, "{bytes:02x?}");
            }
        }
    }

    #[test]
    fn errors_name_the_encoding() {
        for (bytes, expected) in [
            (&b"a\ngr\xfc\xdfe\n"[..], "line 2 is not valid UTF-8"),
            (b"a\0=\0b\0", "it is encoded as UTF-16 without a byte order mark"),
            (b"\0a\0=\0b", "it is encoded as UTF-16 without a byte order mark"),
            (b"\xff\xfe\0\0a\0\0\0", "it is encoded as UTF-32"),
            (b"\xff\xfea\0b", "it starts as UTF-16 but is not valid UTF-16"),
            (b"\xff\xfe\x3d\xd8", "it starts as UTF-16 but is not valid UTF-16"),
        ] {
            assert_eq!(decode(bytes).unwrap_err().to_string(), format!("{expected}; save it as UTF-8"));
        }
    }

    #[test]
    fn endless_file_is_rejected() {
        assert_eq!(read(Path::new("/dev/zero")).unwrap_err().to_string(), "it is larger than 64 MiB");
    }

    #[test]
    fn fuzz_decode() {
        weir_fuzz::fuzz(&encodings("a = 'ü😀'\r\nb\r"), |bytes, _| {
            if let Ok(text) = decode(bytes) {
                assert!(!text.contains('\r') && !text.starts_with(BYTE_ORDER_MARK));
            }
        });
    }
}
