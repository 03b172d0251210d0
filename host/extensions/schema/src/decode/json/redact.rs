//! Redaction of JSON. What stays keeps its text, so that no number is rounded.

use super::plan::{Edit, Node, Plan};
use super::scanner::Scanner;
use crate::decode::redaction::Edits;
use crate::decode::redaction::spelling::{differs_in_prefix, other_spelling};
use crate::decode::{Decoded, deeper, utf8};

/// Maximum growth of a payload. It only bounds memory, because the limit on messages is checked afterwards.
const MAX_GROWTH_BYTES: usize = 64 << 20;

impl Plan {
    /// Appends the redacted form of exactly one value.
    pub(in crate::decode) fn apply(
        &self,
        data: &[u8],
        edits: &mut Edits<'_>,
        output: &mut Vec<u8>,
    ) -> Decoded<()> {
        let whole = utf8(data)?;
        let text = whole.trim_prefix('\u{feff}');
        output.extend_from_slice(&data[..whole.len() - text.len()]);
        let scanner = Scanner::new(text);
        let mut editor = Editor { scanner, text: text.as_bytes(), done: 0, nodes: &self.0, edits, output };
        let edit = editor.edit_of_next(0);
        editor.value(edit, 0)?;
        editor.scanner.end()?;
        editor.replace(text.len());
        Ok(())
    }
}

struct Editor<'a, 'b, 'c> {
    scanner: Scanner<'a>,
    text: &'a [u8],
    /// The text before this offset has been copied or replaced.
    done: usize,
    nodes: &'b [Node],
    edits: &'b mut Edits<'c>,
    output: &'b mut Vec<u8>,
}

impl<'b> Editor<'_, 'b, '_> {
    /// Copies the text up to `start`, and leaves out the rest of what has been scanned.
    #[inline]
    fn replace(&mut self, start: usize) {
        self.output.extend_from_slice(&self.text[self.done..start]);
        self.done = self.scanner.offset();
    }

    /// Returns the edit of the value that follows, and marks the rules that match it.
    #[inline]
    fn edit_of_next(&mut self, node: usize) -> &'b Edit {
        let node = &self.nodes[node];
        let first = self.scanner.peek();
        if !node.if_empty.is_empty() && is_empty_value(&self.text[self.scanner.offset()..]) {
            self.edits.mark(&node.if_empty);
        }
        let (edit, rules) = match first {
            b'n' if node.removes_null => return &Edit::Remove,
            b'n' => return &Edit::Keep,
            b'[' => &node.edits[1],
            b'{' => &node.edits[2],
            _ => &node.edits[0],
        };
        self.edits.mark(rules);
        edit
    }

    #[inline]
    fn value(&mut self, edit: &Edit, depth: usize) -> Decoded<()> {
        match edit {
            Edit::Keep | Edit::Remove => self.scanner.skip(),
            _ => self.change(edit, depth),
        }
    }

    fn change(&mut self, edit: &Edit, depth: usize) -> Decoded<()> {
        let (first, start) = (self.scanner.peek(), self.scanner.offset());
        match edit {
            Edit::Items(_) | Edit::Members(_) => return self.items(edit, first, deeper(depth)?),
            Edit::Text(action) if first == b'"' => {
                let text = action.apply(&self.scanner.string()?, self.edits.hash);
                self.replace(start);
                return serde_json::to_writer(&mut *self.output, &text)
                    .map_err(|error| error.to_string().into());
            }
            _ => self.scanner.skip()?,
        }
        match edit {
            Edit::Constant(text) if self.output.len() < self.text.len() + MAX_GROWTH_BYTES => {
                self.replace(start);
                self.output.extend_from_slice(text.as_bytes());
                Ok(())
            }
            Edit::Zero => {
                self.replace(start);
                self.output.extend_from_slice(if matches!(first, b'-' | b'0'..=b'9') {
                    b"0"
                } else {
                    b"null"
                });
                Ok(())
            }
            Edit::Constant(_) => Err("the result is too large".into()),
            Edit::Fail(reason) => Err(reason.clone()),
            _ => Err("a value is not a string, which keep-last and hash need".into()),
        }
    }

    fn items(&mut self, edit: &Edit, bracket: u8, depth: usize) -> Decoded<()> {
        let mut has_more = self.scanner.open(bracket + 2);
        // The end of the previous item, if one has been kept.
        let mut previous = None;
        let object = self.scanner;
        while has_more {
            let start = self.scanner.offset();
            let node = match edit {
                Edit::Members(nodes) => {
                    let name = self.scanner.name()?;
                    match nodes.listed(name.as_bytes()) {
                        Some(node) => *node,
                        None => match nodes.misspelt(&name) {
                            // Beside a rule's own name, such as `id`, a name like `_id` is another field.
                            Some((own, _)) if differs_in_prefix(own, &name) && object.has_member(own) => {
                                nodes.other
                            }
                            Some((own, node)) => *node.ok_or_else(|| other_spelling(own, &name))?,
                            None => nodes.other,
                        },
                    }
                }
                Edit::Items(node) => *node,
                _ => unreachable!("only lists and objects have items"),
            };
            let inner = self.edit_of_next(node);
            let is_removed = matches!(inner, Edit::Remove);
            self.value(inner, depth)?;
            // A removed item takes the comma before it along, or else the one after it.
            if let Some(end) = previous.filter(|_| is_removed) {
                self.replace(end);
            }
            previous = (previous.is_some() || !is_removed).then(|| self.scanner.offset());
            has_more = self.scanner.next(bracket + 2)?;
            if previous.is_none() {
                self.replace(start);
                self.done -= usize::from(!has_more);
            }
        }
        Ok(())
    }
}

/// Returns whether a text starts with a null, or with an empty list or object.
fn is_empty_value(text: &[u8]) -> bool {
    match text {
        [b'[' | b'{', rest @ ..] => matches!(rest.trim_ascii_start(), [b']' | b'}', ..]),
        _ => text.starts_with(b"n"),
    }
}
