//! The log's output. A line that cannot be written is lost, and nothing else is affected.
//!
//! Every thread logs, so a reader that has stopped would otherwise stop one part of the server after another.

use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::retry_on_intr;

/// How long a line waits for a reader that takes nothing.
const STALL_TIMEOUT: Duration = Duration::from_secs(2);

/// A pipe that is writable takes this much without blocking (`PIPE_BUF` on Linux).
const CHUNK_BYTES: usize = 4096;

pub(super) struct Sink {
    /// Whether the last line was lost. No line waits for the reader until one has been written again.
    is_failing: bool,
    /// Whether the output ends in a part of a lost line.
    is_in_line: bool,
}

impl Sink {
    pub(super) const fn new() -> Self {
        Self { is_failing: false, is_in_line: false }
    }

    /// Writes a line that ends with a newline.
    pub(super) fn write_line(&mut self, output: impl AsFd, line: &[u8]) {
        let separator: &[u8] = if self.is_in_line { b"\n" } else { b"" };
        let written = [separator, line].iter().try_for_each(|bytes| self.write_all(output.as_fd(), bytes));
        self.is_failing = written.is_err();
    }

    fn write_all(&mut self, output: BorrowedFd<'_>, mut bytes: &[u8]) -> io::Result<()> {
        let timeout = if self.is_failing { Duration::ZERO } else { STALL_TIMEOUT };
        let timeout = Timespec::try_from(timeout).map_err(io::Error::other)?;
        while !bytes.is_empty() {
            if retry_on_intr(|| poll(&mut [PollFd::new(&output, PollFlags::OUT)], Some(&timeout)))? == 0 {
                return Err(io::ErrorKind::TimedOut.into());
            }
            let chunk = &bytes[..bytes.len().min(CHUNK_BYTES)];
            let (written, rest) = bytes.split_at(retry_on_intr(|| rustix::io::write(output, chunk))?);
            self.is_in_line = *written.last().ok_or(io::ErrorKind::WriteZero)? != b'\n';
            bytes = rest;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;

    use super::*;

    #[test]
    fn stalled_reader_loses_lines_and_later_ones_are_whole() {
        let (mut reader, writer) = io::pipe().unwrap();
        // It does not wait, as after a first timeout.
        let mut sink = Sink { is_failing: true, is_in_line: false };
        sink.write_line(&writer, format!("{}\n", "x".repeat(4 << 20)).as_bytes());
        sink.write_line(&writer, b"lost\n");
        let mut fragment = vec![0; rustix::io::ioctl_fionread(&reader).unwrap().try_into().unwrap()];
        reader.read_exact(&mut fragment).unwrap();
        assert!(!fragment.is_empty() && fragment.iter().all(|byte| *byte == b'x'));

        sink.write_line(&writer, b"next\n");
        drop(writer);
        assert_eq!(io::read_to_string(reader).unwrap(), "\nnext\n");
    }
}
