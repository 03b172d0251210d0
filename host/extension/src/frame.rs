//! Bytes that are to arrive whole, or not at all: what children answer, and compiled code in files.
//!
//! A frame is [`MAGIC`], the content's length as u64, the XXH3-128 of label and content, the content. So
//! neither a line printed by a library nor a torn file is taken for content, nor what was meant for
//! another place: the label is not in the frame, whoever reads it knows it. That is against accidents: who may write
//! a frame could compute any digest, and is kept out by the owner and mode of its folder.

use std::io::{self, BufRead, BufReader, Read, Write};

use xxhash_rust::xxh3::{Xxh3, xxh3_64, xxh3_128_with_seed};

/// What a frame begins with.
pub(crate) const MAGIC: &[u8; 12] = b"weir-frame2\n";

/// What a frame has before its content.
pub(crate) const HEADER: usize = MAGIC.len() + 8 + 16;

/// The header of a frame.
pub(crate) fn header(label: &str, content: &[u8]) -> Vec<u8> {
    header_of(content.len(), digest(label, content))
}

fn header_of(length: usize, digest: [u8; 16]) -> Vec<u8> {
    [&MAGIC[..], &(length as u64).to_le_bytes(), &digest].concat()
}

/// Copies the content of what is one frame and nothing else, piece by piece.
///
/// # Errors
/// When it has another label or is damaged: what was copied is worth nothing then.
pub(crate) fn copy_content(label: &str, frame: impl Read, to: &mut impl Write) -> io::Result<()> {
    let (mut frame, mut header) = (BufReader::with_capacity(128 << 10, frame), [0; HEADER]);
    frame.read_exact(&mut header)?;
    let (mut digest, mut length) = (Xxh3::with_seed(xxh3_64(label.as_bytes())), 0);
    while let piece @ [_, ..] = frame.fill_buf()? {
        digest.update(piece);
        to.write_all(piece)?;
        let taken = piece.len();
        length += taken;
        frame.consume(taken);
    }
    let is_whole = header_of(length, digest.digest128().to_le_bytes()) == header;
    if is_whole { Ok(()) } else { Err(io::Error::other("its digest differs")) }
}

/// The content of a frame, wherever the frame begins; `None` if there is none with this label or it is
/// damaged.
pub(crate) fn content<'a>(label: &str, bytes: &'a [u8]) -> Option<&'a [u8]> {
    let mut rest = bytes;
    loop {
        let start = rest.windows(MAGIC.len()).position(|window| window == MAGIC)?;
        rest = &rest[start + MAGIC.len()..];
        if let Some(content) = behind_magic(label, rest) {
            return Some(content);
        }
    }
}

fn behind_magic<'a>(label: &str, bytes: &'a [u8]) -> Option<&'a [u8]> {
    let (header, rest) = bytes.split_at_checked(HEADER - MAGIC.len())?;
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
    fn a_frame_is_found_behind_noise_and_only_whole() {
        let framed = [header("a", b"code"), b"code".to_vec()].concat();
        assert_eq!(content("a", &framed), Some(&b"code"[..]));
        assert_eq!(content("b", &framed), None, "it was meant for another place");
        let noisy = [b"running 1 test\n", &MAGIC[..], &framed[..], b"ok\n"].concat();
        assert_eq!(content("a", &noisy), Some(&b"code"[..]));
        for end in 0..framed.len() {
            assert_eq!(content("a", &framed[..end]), None, "cut at {end}");
        }
        for at in 0..framed.len() {
            let mut damaged = framed.clone();
            damaged[at] ^= 1;
            assert_eq!(content("a", &damaged), None, "damaged at {at}");
        }
    }
}
