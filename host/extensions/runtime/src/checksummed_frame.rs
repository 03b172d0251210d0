//! Checksummed frames for child process replies and cached code.
//!
//! A frame consists of [`MAGIC`], the content length as a u64, the XXH3-128 of label and content, and the
//! content. The label is not stored, so the reader must know it. This detects stray output from a library,
//! torn files, and content intended for another purpose. It guards only against accidents: an attacker with
//! write access could compute the checksum, and is kept out by the directory's owner and mode.

use std::io::{self, BufRead, BufReader, Read, Write};

use xxhash_rust::xxh3::{Xxh3, xxh3_64, xxh3_128_with_seed};

pub(crate) const MAGIC: &[u8; 12] = b"weir-frame2\n";

/// Size of the frame header, in bytes.
pub(crate) const HEADER_BYTES: usize = MAGIC.len() + 8 + 16;

pub(crate) fn header(label: &str, content: &[u8]) -> Vec<u8> {
    header_of(content.len(), digest(label, content))
}

fn header_of(length: usize, digest: [u8; 16]) -> Vec<u8> {
    [&MAGIC[..], &(length as u64).to_le_bytes(), &digest].concat()
}

/// Streams the content of an input that consists of exactly one frame.
///
/// # Errors
/// Fails if the frame is corrupt or has another label. The copied data must then be discarded.
pub(crate) fn copy_content(label: &str, frame: impl Read, to: &mut impl Write) -> io::Result<()> {
    let (mut frame, mut header) = (BufReader::with_capacity(128 << 10, frame), [0; HEADER_BYTES]);
    frame.read_exact(&mut header)?;
    let (mut digest, mut length) = (Xxh3::with_seed(xxh3_64(label.as_bytes())), 0);
    while let chunk @ [_, ..] = frame.fill_buf()? {
        digest.update(chunk);
        to.write_all(chunk)?;
        let consumed = chunk.len();
        length += consumed;
        frame.consume(consumed);
    }
    let is_intact = header_of(length, digest.digest128().to_le_bytes()) == header;
    if is_intact { Ok(()) } else { Err(io::Error::other("checksum mismatch")) }
}

/// Finds a frame anywhere in `bytes` and returns its content. Returns `None` if there is no intact frame with
/// this label.
pub(crate) fn content<'a>(label: &str, bytes: &'a [u8]) -> Option<&'a [u8]> {
    let mut rest = bytes;
    loop {
        let start = rest.windows(MAGIC.len()).position(|window| window == MAGIC)?;
        rest = &rest[start + MAGIC.len()..];
        if let Some(content) = parse_after_magic(label, rest) {
            return Some(content);
        }
    }
}

fn parse_after_magic<'a>(label: &str, bytes: &'a [u8]) -> Option<&'a [u8]> {
    let (header, rest) = bytes.split_at_checked(HEADER_BYTES - MAGIC.len())?;
    let length = u64::from_le_bytes(*header.first_chunk()?);
    let content = rest.get(..usize::try_from(length).ok()?)?;
    (digest(label, content)[..] == header[8..]).then_some(content)
}

fn digest(label: &str, content: &[u8]) -> [u8; 16] {
    xxh3_128_with_seed(content, xxh3_64(label.as_bytes())).to_le_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_only_intact_frames_among_other_output() {
        let framed = [header("a", b"code"), b"code".to_vec()].concat();
        assert_eq!(content("a", &framed), Some(&b"code"[..]));
        assert_eq!(content("b", &framed), None, "the label differs");
        let noisy = [b"running 1 test\n", &MAGIC[..], &framed[..], b"ok\n"].concat();
        assert_eq!(content("a", &noisy), Some(&b"code"[..]));
        for end in 0..framed.len() {
            assert_eq!(content("a", &framed[..end]), None, "truncated at {end}");
        }
        for at in 0..framed.len() {
            let mut damaged = framed.clone();
            damaged[at] ^= 1;
            assert_eq!(content("a", &damaged), None, "corrupted at {at}");
        }
    }
}
