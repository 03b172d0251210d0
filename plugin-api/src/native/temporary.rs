//! Temporary errors: which errors `?` makes temporary, and how they cross an ABI whose types are frozen.

use std::error::Error;
use std::io::{self, ErrorKind};
use std::{iter, ptr};

/// The word of a row with a temporary error: the code of an error, and bit 32. The later rows were not evaluated.
pub const TEMPORARY_ERROR: u64 = 3 | 1 << 32;

/// Starts the text of a temporary [`Failure::Error`](super::Failure::Error).
pub const TEMPORARY_PREFIX: &str = "temporary failure: ";

/// Returns whether an error is or wraps an I/O error that does not report invalid data.
#[cold]
pub(crate) fn is_outside_failure<E: Error>(error: &E) -> bool {
    let is_outside = |kind| !matches!(kind, ErrorKind::InvalidData | ErrorKind::InvalidInput);
    if typeid::of::<E>() == typeid::of::<io::Error>() {
        // SAFETY: `E` is `io::Error`, which has no lifetime parameter that could differ.
        return is_outside(unsafe { &*ptr::from_ref(error).cast::<io::Error>() }.kind());
    }
    let sources = iter::successors(error.source(), |&error| error.source());
    let mut kinds = sources.filter_map(|source| source.downcast_ref::<io::Error>()).map(io::Error::kind);
    // A decoder wraps the end of a truncated payload in its own error.
    kinds.any(|kind| is_outside(kind) && kind != ErrorKind::UnexpectedEof)
}

#[cfg(test)]
mod tests {
    use std::fmt;

    use super::*;

    #[derive(Debug)]
    struct Wrapped<'a>(&'a str, io::Error);

    impl fmt::Display for Wrapped<'_> {
        fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str(self.0)
        }
    }

    impl Error for Wrapped<'_> {
        fn source(&self) -> Option<&(dyn Error + 'static)> {
            Some(&self.1)
        }
    }

    #[test]
    fn question_mark_makes_only_outside_failures_temporary() {
        for (kind, alone, wrapped) in [
            (ErrorKind::ConnectionRefused, true, true),
            (ErrorKind::NotFound, true, true),
            (ErrorKind::UnexpectedEof, true, false),
            (ErrorKind::InvalidData, false, false),
        ] {
            let errors = [crate::Error::from(io::Error::from(kind)), Wrapped("lookup", kind.into()).into()];
            assert_eq!(errors.map(|it| it.is_temporary()), [alone, wrapped], "{kind}");
        }
        assert!(!crate::Error::from(serde_json::from_str::<u8>("{").unwrap_err()).is_temporary());
    }
}
