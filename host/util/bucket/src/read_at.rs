//! Positioned reads of files.

use std::fs::File;
use std::io;

use bytes::Bytes;
use rustix::buffer::spare_capacity;
use rustix::io::{pread, retry_on_intr};

/// Reads `length` bytes at `position`. Returns `None` if the file is too short.
pub fn read_at(file: &File, position: u64, length: usize) -> io::Result<Option<Bytes>> {
    // `read_exact_at` would require zeroing the buffer first.
    let mut bytes = Vec::with_capacity(length);
    while bytes.len() < length {
        let position = position + bytes.len() as u64;
        if retry_on_intr(|| pread(file, spare_capacity(&mut bytes), position))? == 0 {
            return Ok(None);
        }
    }
    bytes.truncate(length);
    Ok(Some(bytes.into()))
}
