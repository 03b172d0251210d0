//! A table and its indexes.
//!
//! The content is one buffer, which is also the stored format: the [rows](crate::row), a JSON [`Trailer`], and the
//! trailer's length as four little-endian bytes.

use std::hash::BuildHasher as _;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use hashbrown::{DefaultHashBuilder, HashTable};
use serde::{Deserialize, Serialize};

use crate::key::{Meaning, is_integer};
use crate::row::{self, Cell, Row};
use crate::{MAX_COLUMNS, column_name};

const FORMAT: u32 = 1;

/// An immutable map from a text key to a row.
pub struct Table {
    content: Bytes,
    /// Where the rows end.
    end: usize,
    columns: Vec<String>,
    keys: KeyIndex,
    /// The offsets of the rows whose keys have a [`Meaning`], by that. Built when a number or a time first misses.
    meanings: OnceLock<HashTable<u32>>,
    has_only_text_keys: OnceLock<bool>,
    /// For each column that has been searched, the offsets of the rows in the order of their cells.
    sorted: Box<[OnceLock<Box<[u32]>>]>,
}

#[derive(Serialize, Deserialize)]
struct Trailer {
    format: u32,
    columns: Vec<String>,
    rows: usize,
}

/// The offset of each row, by its key. The hash function has a random seed.
#[derive(Default)]
struct KeyIndex {
    offsets: HashTable<u32>,
    hasher: DefaultHashBuilder,
}

#[inline]
fn key_at(rows: &[u8], offset: u32) -> &[u8] {
    row::raw_cell(&rows[offset as usize..], 0).unwrap_or_default()
}

impl KeyIndex {
    fn with_capacity(rows: usize) -> Self {
        Self { offsets: HashTable::with_capacity(rows), ..Self::default() }
    }

    #[inline]
    fn find(&self, rows: &[u8], key: &[u8]) -> Option<u32> {
        self.offsets.find(self.hasher.hash_one(key), |offset| key_at(rows, *offset) == key).copied()
    }

    /// Adds a row, unless an earlier one has its key. Returns the offset of that.
    fn insert(&mut self, rows: &[u8], offset: u32) -> Option<u32> {
        let earlier = self.find(rows, key_at(rows, offset));
        if earlier.is_none() {
            let hash = |offset: &u32| self.hasher.hash_one(key_at(rows, *offset));
            self.offsets.insert_unique(hash(&offset), offset, hash);
        }
        earlier
    }
}

/// Why a row was not added.
pub(crate) enum Refused {
    /// The row in this line has the same key and other values.
    Conflict(u32),
    /// The rows would exceed this many bytes.
    TooLarge(usize),
}

/// A table whose rows are still being added.
pub(crate) struct Builder {
    rows: Vec<u8>,
    keys: KeyIndex,
    /// The offset and the line of each row.
    lines: Vec<(u32, u32)>,
    /// The limit on the size of the rows.
    max_bytes: usize,
    /// The row that is being added.
    row: Vec<u8>,
    /// The size of the rows that have only been measured, because the buffer is full.
    unstored_bytes: usize,
}

impl Builder {
    /// Reserves memory for the rows of a file, or the [size](Self::required_bytes) that an earlier pass has measured.
    pub(crate) fn for_text(text: &str, measured: Option<usize>, max_bytes: u64) -> Self {
        // Blank lines must not reserve more than the file's own size.
        let lines = text.bytes().filter(|byte| *byte == b'\n').count().min(text.len() / 8);
        // Pages cost nothing until they are written.
        Self::with_capacity(measured.unwrap_or(2 * text.len()), lines, max_bytes)
    }

    /// Returns the size of all rows, if they did not fit. They must then be added to a new builder. Sparse rows can be
    /// forty times as large as their file, and are thus refused without being stored.
    pub(crate) fn required_bytes(&self) -> Option<usize> {
        (self.unstored_bytes > 0).then_some(self.rows.len() + self.unstored_bytes)
    }

    pub(crate) fn with_capacity(bytes: usize, rows: usize, max_bytes: u64) -> Self {
        Self {
            rows: Vec::with_capacity(bytes),
            keys: KeyIndex::with_capacity(rows),
            lines: Vec::new(),
            max_bytes: max_bytes.min(u32::MAX.into()) as usize,
            row: Vec::new(),
            unstored_bytes: 0,
        }
    }

    /// Adds a row, whose first cell is the key. A repeated row counts once.
    pub(crate) fn add(&mut self, cells: &[Cell<'_>], line: usize) -> Result<(), Refused> {
        let start = self.rows.len();
        self.row.clear();
        row::encode(cells, &mut self.row);
        let end = start + self.unstored_bytes + self.row.len();
        if end > self.max_bytes {
            return Err(Refused::TooLarge(self.max_bytes));
        }
        if end > self.rows.capacity() {
            self.unstored_bytes += self.row.len();
            return Ok(());
        }
        self.rows.extend_from_slice(&self.row);
        let (offset, line) = (start as u32, u32::try_from(line).unwrap_or(u32::MAX));
        let Some(earlier) = self.keys.insert(&self.rows, offset) else {
            self.lines.push((offset, line));
            return Ok(());
        };
        if !self.rows[earlier as usize..].starts_with(&self.rows[start..]) {
            return Err(Refused::Conflict(self.lines[self.lines.partition_point(|it| it.0 < earlier)].1));
        }
        self.rows.truncate(start);
        Ok(())
    }

    pub(crate) fn finish(self, columns: Vec<String>) -> Table {
        assert_eq!(self.unstored_bytes, 0, "every row must have been stored");
        let Self { mut rows, mut keys, .. } = self;
        let (end, KeyIndex { offsets, hasher }) = (rows.len(), &mut keys);
        offsets.shrink_to_fit(|offset| hasher.hash_one(key_at(&rows, *offset)));
        let trailer = Trailer { format: FORMAT, columns, rows: offsets.len() };
        let json = serde_json::to_vec(&trailer).expect("a trailer has only string keys");
        rows.reserve_exact(json.len() + 4);
        rows.extend_from_slice(&json);
        rows.extend_from_slice(&(json.len() as u32).to_le_bytes());
        Table::new(rows.into_boxed_slice().into(), end, trailer.columns, keys)
    }
}

impl Table {
    fn new(content: Bytes, end: usize, columns: Vec<String>, keys: KeyIndex) -> Self {
        Self {
            content,
            end,
            sorted: columns.iter().map(|_| OnceLock::new()).collect(),
            meanings: OnceLock::new(),
            has_only_text_keys: OnceLock::new(),
            columns,
            keys,
        }
    }

    /// Indexes the [content](Self::content) of a table. Returns `None` if it is malformed.
    pub fn from_content(content: Bytes) -> Option<Self> {
        let (body, length) = content.split_last_chunk()?;
        let (rows, trailer) = body.split_at(body.len().checked_sub(u32::from_le_bytes(*length) as usize)?);
        let Trailer { format, columns, rows: count } = serde_json::from_slice(trailer).ok()?;
        if format != FORMAT || !(1..=MAX_COLUMNS).contains(&columns.len()) || count > rows.len() {
            return None;
        }
        let (mut keys, mut offset) = (KeyIndex::with_capacity(count), 0);
        while offset < rows.len() {
            let length = row::length(&rows[offset..], columns.len())?;
            keys.insert(rows, u32::try_from(offset).ok()?);
            offset += length;
        }
        (keys.offsets.len() == count).then(|| Self::new(content, offset, columns, keys))
    }

    /// Returns the stored form. It does not depend on the format of the file that the rows came from.
    pub fn content(&self) -> &Bytes {
        &self.content
    }

    /// Returns the number of rows.
    pub fn len(&self) -> usize {
        self.keys.offsets.len()
    }

    /// Returns whether there are no rows.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the names of the columns, in lower case. The first is the key.
    pub fn columns(&self) -> &[String] {
        &self.columns
    }

    /// Returns the index of a column, whatever its letter case.
    pub fn column(&self, name: &str) -> Option<usize> {
        let find = |name: &str| self.columns.iter().position(|column| column == name);
        find(name).or_else(|| find(&column_name(name)))
    }

    /// Returns the row with a key.
    #[inline]
    pub fn get(&self, key: &str) -> Option<Row<'_>> {
        self.keys.find(&self.content, key.as_bytes()).map(|offset| self.row_at(offset))
    }

    pub(crate) fn get_by_meaning(&self, meaning: &Meaning<'_>) -> Option<Row<'_>> {
        let meaning_at = |offset: &u32| Meaning::of(str::from_utf8(key_at(&self.content, *offset)).ok()?);
        let hash = |meaning: Option<&Meaning<'_>>| self.keys.hasher.hash_one(meaning);
        let meanings = self.meanings.get_or_init(|| {
            let mut meanings = HashTable::new();
            for offset in self.offsets_from(0) {
                let own @ Some(_) = meaning_at(&offset) else { continue };
                let rehash = |other: &u32| hash(meaning_at(other).as_ref());
                // The first spelling counts, so that all instances find the same row.
                meanings
                    .entry(hash(own.as_ref()), |other| meaning_at(other) == own, rehash)
                    .or_insert(offset);
            }
            meanings
        });
        let found = meanings.find(hash(Some(meaning)), |offset| meaning_at(offset).as_ref() == Some(meaning));
        found.map(|offset| self.row_at(*offset))
    }

    /// Returns whether it has keys, and none is a number or a time.
    pub(crate) fn has_only_text_keys(&self) -> bool {
        *self.has_only_text_keys.get_or_init(|| {
            let mut keys = self.rows().filter_map(|row| row.cell(0).text());
            !self.is_empty() && keys.all(|key| !is_integer(key) && Meaning::of(key).is_none())
        })
    }

    /// Returns whether `other`, a new file, has the same key column and rows, in any order of the rows and of the other columns.
    pub fn has_same_rows(&self, other: &Self) -> bool {
        if self.len() != other.len() || self.columns[0] != other.columns[0] {
            return false;
        }
        // Some tools write no header without rows.
        if self.is_empty() && other.columns.len() == 1 {
            return true;
        }
        let places: Option<Vec<usize>> = self.columns.iter().map(|column| other.column(column)).collect();
        let Some(places) = places.filter(|places| places.len() == other.columns.len()) else { return false };
        self.rows().all(|row| {
            let Some(theirs) = row.cell(0).text().and_then(|key| other.get(key)) else { return false };
            let theirs = Vec::from_iter(theirs.cells());
            row.cells().eq(places.iter().map(|place| theirs[*place]))
        })
    }

    /// Returns all rows, in the order of the file.
    pub fn rows(&self) -> impl Iterator<Item = Row<'_>> {
        self.offsets_from(0).map(|offset| self.row_at(offset))
    }

    /// Returns the rows that have this [text](Cell::text) in a column. The first search of a column sorts it.
    pub fn rows_with<'a>(&'a self, column: usize, value: &'a str) -> impl Iterator<Item = Row<'a>> {
        let cell = move |offset: &u32| row::raw_cell(&self.content[*offset as usize..], column);
        let sorted = self.sorted[column].get_or_init(|| {
            let mut offsets = Box::from_iter(self.offsets_from(0));
            offsets.sort_unstable_by_key(cell);
            offsets
        });
        let value = Some(value.as_bytes());
        let found = sorted[sorted.partition_point(|offset| cell(offset) < value)..].iter();
        found.take_while(move |offset| cell(offset) == value).map(|offset| self.row_at(*offset))
    }

    /// Returns all rows as JSON Lines, in chunks of so many rows.
    pub fn into_json_lines(self: Arc<Self>, rows: usize) -> impl Iterator<Item = String> {
        let mut next = Some(0);
        std::iter::from_fn(move || {
            let mut offsets = self.offsets_from(next?);
            let chunk = String::from_iter(
                offsets.by_ref().take(rows).map(|offset| self.row_at(offset).to_json() + "\n"),
            );
            next = offsets.next();
            Some(chunk)
        })
    }

    /// Returns the bytes that the content and the indexes occupy.
    pub fn memory(&self) -> usize {
        let sorted = self.sorted.iter().filter_map(OnceLock::get).map(|offsets| size_of_val(&**offsets));
        let meanings = self.meanings.get().map_or(0, HashTable::allocation_size);
        self.content.len() + meanings + self.keys.offsets.allocation_size() + sorted.sum::<usize>()
    }

    fn offsets_from(&self, first: u32) -> impl Iterator<Item = u32> {
        let next =
            |offset: &usize| Some(offset + row::length(&self.content[*offset..self.end], MAX_COLUMNS)?);
        std::iter::successors(Some(first as usize), next)
            .take_while(|offset| *offset < self.end)
            .map(|offset| offset as u32)
    }

    fn row_at(&self, offset: u32) -> Row<'_> {
        Row { columns: &self.columns, bytes: &self.content[offset as usize..] }
    }
}

impl std::fmt::Debug for Table {
    /// Omits the rows, which are data to protect.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Table")
            .field("rows", &self.len())
            .field("columns", &self.columns)
            .finish_non_exhaustive()
    }
}
