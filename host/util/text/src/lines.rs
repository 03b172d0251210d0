//! Line reader for streams. Each line is returned as soon as it has arrived.

use std::io::{self, BufRead};

use crate::decode::{BYTE_ORDER_MARK, Encoding, TextError};

/// An iterator over lines without their LF or CRLF, in any encoding that `decode` supports.
///
/// A byte order mark is removed from every line, because each of several concatenated files can have one.
#[derive(Debug)]
pub struct Lines<R> {
    input: R,
    /// Detected from the first line.
    encoding: Option<Encoding>,
    count: usize,
}

impl<R: BufRead> Lines<R> {
    /// Creates the iterator without reading any input.
    pub fn new(input: R) -> Self {
        Self { input, encoding: None, count: 0 }
    }

    fn read_line(&mut self) -> io::Result<Option<String>> {
        let mut bytes = Vec::new();
        if self.input.read_until(b'\n', &mut bytes)? == 0 {
            return Ok(None);
        }
        self.count += 1;
        let encoding = match self.encoding {
            Some(encoding) => encoding,
            None => *self.encoding.insert(Encoding::detect(&bytes)?),
        };
        match encoding {
            Encoding::Utf16Le => self.complete_utf16(&mut bytes, *b"\n\0")?,
            Encoding::Utf16Be => self.complete_utf16(&mut bytes, *b"\0\n")?,
            Encoding::Utf8 | Encoding::Utf8WithBom => {}
        }
        let text = encoding.decode(&bytes, self.count)?;
        let text = text.trim_start_matches(BYTE_ORDER_MARK);
        if text.is_empty() {
            return Ok(None);
        }
        let line = text.strip_suffix('\n').unwrap_or(text);
        let is_whole_input = self.count == 1 && line.len() == text.len();
        let line = line.strip_suffix('\r').unwrap_or(line);
        if is_whole_input && line.contains('\r') {
            return Err(TextError::CarriageReturns.into());
        }
        Ok(Some(line.to_owned()))
    }

    /// Reads on to the end of the line, because in UTF-16 the line feed byte also occurs within other
    /// characters.
    fn complete_utf16(&mut self, bytes: &mut Vec<u8>, line_feed: [u8; 2]) -> io::Result<()> {
        while !(bytes.len().is_multiple_of(2) && bytes.ends_with(&line_feed)) {
            let Some(&byte) = self.input.fill_buf()?.first() else { break };
            self.input.consume(1);
            bytes.push(byte);
        }
        Ok(())
    }
}

impl<R: BufRead> Iterator for Lines<R> {
    type Item = io::Result<String>;

    fn next(&mut self) -> Option<Self::Item> {
        self.read_line().transpose()
    }
}

#[cfg(test)]
mod tests {
    use std::io::BufReader;

    use super::*;
    use crate::decode::tests::encodings;

    /// Reads byte by byte, as from a slow pipe.
    fn lines(bytes: &[u8]) -> io::Result<Vec<String>> {
        Lines::new(BufReader::with_capacity(1, bytes)).collect()
    }

    #[test]
    fn all_encodings_yield_the_same_lines() {
        for (text, expected) in [
            ("", &[][..]),
            ("a\nb", &["a", "b"]),
            ("a\r\n\r\nb\r\n", &["a", "", "b"]),
            ("\na\n\u{feff}b\n", &["", "a", "b"]),
            ("a\rb\n", &["a\rb"]),
            // Each of these characters contains the byte 0x0a in UTF-16.
            ("\u{10a}\u{a05}\u{100}\u{a00}\n\u{4e0a}", &["\u{10a}\u{a05}\u{100}\u{a00}", "\u{4e0a}"]),
        ] {
            for bytes in encodings(text) {
                assert_eq!(lines(&bytes).unwrap(), expected, "{bytes:02x?}");
            }
        }
    }

    #[test]
    fn errors_name_the_cause() {
        for (bytes, expected) in [
            (&b"a\nb\n\xfc\n"[..], "line 3 is not valid UTF-8"),
            (b"a\0b\0\n\0", "UTF-16 without a byte order mark"),
            (b"a\rb\r", "carriage return (CR) alone"),
        ] {
            let error = lines(bytes).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn fuzz_lines() {
        weir_fuzz::fuzz(&encodings("a\r\n\u{10a}😀\nb"), |bytes, _| {
            assert!(lines(bytes).iter().flatten().all(|line| !line.contains('\n')));
        });
    }
}
