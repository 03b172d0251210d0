//! Line reader for streams. Each line is returned as soon as it has arrived.
//!
//! It drives `encoding_rs` itself, because the reader in `encoding_rs_io` replaces invalid UTF-16 without an error.

use std::io::{self, BufRead};

use encoding_rs::{Decoder, DecoderResult, UTF_8};

use crate::decode::{BYTE_ORDER_MARK, TextError};

/// The amount of text that is decoded at a time.
const DECODED_BYTES: usize = 1024;

/// An iterator over lines without their LF or CRLF, in any encoding that `decode` supports.
///
/// A byte order mark is removed from every line, because each of several concatenated files can have one.
#[derive(Debug)]
pub struct Lines<R> {
    input: R,
    state: State,
    /// Decoded text that has not been returned.
    text: String,
    count: usize,
}

#[derive(Debug)]
enum State {
    Reading(Decoder),
    /// The bytes after the decoded text are not valid in the named encoding.
    Malformed(&'static str),
    Ended,
}

impl<R: BufRead> Lines<R> {
    /// Creates the iterator without reading any input.
    pub fn new(input: R) -> Self {
        Self { input, state: State::Reading(UTF_8.new_decoder()), text: String::new(), count: 0 }
    }

    /// Returns the text up to and including the next LF, or up to the end of the input.
    fn decode_line(&mut self) -> io::Result<String> {
        let mut line = String::new();
        loop {
            if let Some(end) = self.text.find('\n') {
                line.push_str(self.text.drain(..=end).as_str());
                return Ok(line);
            }
            line.push_str(self.text.drain(..).as_str());
            let decoder = match &mut self.state {
                State::Reading(decoder) => decoder,
                State::Ended => return Ok(line),
                &mut State::Malformed(encoding) => {
                    self.state = State::Ended;
                    return Err(TextError::Malformed { line: self.count, encoding }.into());
                }
            };
            let bytes = match self.input.fill_buf() {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                bytes => bytes?,
            };
            let is_last = bytes.is_empty();
            self.text.reserve(DECODED_BYTES);
            let (result, read) = decoder.decode_to_string_without_replacement(bytes, &mut self.text, is_last);
            self.input.consume(read);
            match result {
                DecoderResult::Malformed(..) => self.state = State::Malformed(decoder.encoding().name()),
                DecoderResult::InputEmpty if is_last => self.state = State::Ended,
                DecoderResult::InputEmpty | DecoderResult::OutputFull => {}
            }
        }
    }

    fn read_line(&mut self) -> io::Result<Option<String>> {
        self.count += 1;
        let text = self.decode_line()?;
        let text = text.trim_start_matches(BYTE_ORDER_MARK);
        if text.is_empty() {
            return Ok(None);
        }
        if text.contains('\0') {
            return Err(TextError::Nul { line: self.count }.into());
        }
        let line = text.trim_suffix('\n');
        let is_whole_input = self.count == 1 && line.len() == text.len();
        let line = line.trim_suffix('\r');
        if is_whole_input && line.contains('\r') {
            return Err(TextError::CarriageReturns.into());
        }
        Ok(Some(line.to_owned()))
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
    use std::io::{BufReader, Read as _};

    use super::*;
    use crate::decode::tests::{NOT_TEXT, encodings};

    /// Reads all at once, and byte by byte as from a slow pipe.
    fn lines(bytes: &[u8]) -> Result<Vec<String>, String> {
        let [whole, slow] = [bytes.len().max(1), 1].map(|size| {
            let lines: io::Result<_> = Lines::new(BufReader::with_capacity(size, bytes)).collect();
            lines.map_err(|error| error.to_string())
        });
        assert_eq!(whole, slow, "{bytes:02x?}");
        whole
    }

    #[test]
    fn all_encodings_yield_the_same_lines() {
        let long = "ü😀".repeat(DECODED_BYTES);
        for (text, expected) in [
            ("", &[][..]),
            (&format!("{long}\nb"), &[&long, "b"]),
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
        for (bytes, expected) in NOT_TEXT {
            assert_eq!(lines(bytes).unwrap_err(), expected);
        }
        assert!(lines(b"a\rb\r").unwrap_err().contains("carriage return (CR) alone"));
    }

    #[test]
    fn line_is_returned_before_more_input_is_read() {
        for (text, expected) in [("\n", ""), ("a\n", "a")] {
            for bytes in encodings(text) {
                // Reading a directory fails.
                let input = bytes.as_slice().chain(std::fs::File::open("/").unwrap());
                let mut lines = Lines::new(BufReader::new(input));
                assert_eq!(lines.next().unwrap().unwrap(), expected);
                assert!(lines.next().unwrap().is_err());
            }
        }
    }

    #[test]
    fn fuzz_lines() {
        weir_fuzz::fuzz(&encodings("a\r\n\u{10a}😀\nb"), |bytes, _| {
            assert!(lines(bytes).iter().flatten().all(|line| !line.contains('\n')));
        });
    }
}
