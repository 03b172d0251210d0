//! The changes that transforms have made to the messages of a batch.

use weir_types::{Messages, Rewrite};

static UNCHANGED: Rewrite =
    Rewrite { payload: None, clears_properties: false, properties: Vec::new(), hidden_paths: Vec::new() };

/// The changes to each row of a view. It takes no memory until a transform has run.
#[derive(Clone, Debug, Default)]
pub struct Rewrites(Vec<Rewrite>);

impl Rewrites {
    /// No changes.
    pub(crate) const NONE: &Self = &Self(Vec::new());

    /// Returns the changes to a row.
    pub fn of(&self, row: usize) -> &Rewrite {
        self.0.get(row).unwrap_or(&UNCHANGED)
    }

    /// Adds further changes to a row.
    pub fn add(&mut self, row: usize, rewrite: Rewrite) {
        if self.0.len() <= row {
            self.0.resize_with(row + 1, Rewrite::default);
        }
        self.0[row].then(rewrite);
    }

    /// Takes over the changes to `rows` from a later time slice of the same view.
    pub fn adopt(&mut self, mut later: Self, rows: std::ops::Range<usize>) {
        later.0.truncate(rows.end);
        self.0.truncate(rows.start);
        if later.0.len() > rows.start {
            self.0.resize_with(rows.start, Rewrite::default);
            self.0.extend(later.0.drain(rows.start..));
        }
    }

    /// Removes the first rows.
    pub fn skip(&mut self, rows: usize) {
        self.0.drain(..rows.min(self.0.len()));
    }

    /// Calls `read` with the messages as they are after the changes.
    pub(crate) fn view<T>(&self, messages: &Messages<'_>, read: impl FnOnce(&Messages<'_>) -> T) -> T {
        if self.0.is_empty() {
            return read(messages);
        }
        read(&messages.rewritten((0..).take(messages.len()).map(|row| (row, self.of(row as usize)))))
    }
}
