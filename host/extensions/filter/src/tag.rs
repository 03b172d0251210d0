//! RocketMQ tag expressions: `TagA || TagB`, or `*`.
//!
//! A tag is compared by hash and then by text, because a queue index stores only hashes and two tags may
//! collide. A match on the text is exact, while a match on the hash may be a false positive.
//!
//! Source: RocketMQ `FilterAPI.buildSubscriptionData` and `ExpressionMessageFilter`.

/// Maximum length of an expression, in bytes.
pub const MAX_TAG_EXPRESSION: usize = 64 * 1024;

/// A compiled tag expression.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TagExpression {
    /// Sorted by hash, then by text. `None` matches all messages, including those without a tag.
    tags: Option<Box<[Tag]>>,
}

/// A tag's hash and text.
type Tag = (i32, Box<str>);

/// Reason that a tag expression is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
#[expect(missing_docs, reason = "the messages describe the variants and their fields")]
pub enum TagError {
    #[error("the tag expression has {length} bytes; the limit is {MAX_TAG_EXPRESSION}")]
    TooLong { length: usize },
    #[error("the tag expression {text:?} contains no tag; expected `*`, or tags separated by `||`")]
    NoTag { text: String },
}

impl TagExpression {
    /// Compiles an expression. White space around a tag is ignored. An empty expression and `*` match all
    /// messages.
    pub fn new(text: &str) -> Result<Self, TagError> {
        if text.len() > MAX_TAG_EXPRESSION {
            return Err(TagError::TooLong { length: text.len() });
        }
        if text.is_empty() || text == "*" {
            return Ok(Self { tags: None });
        }
        let named = text.split("||").map(trim).filter(|tag| !tag.is_empty());
        let mut tags: Vec<Tag> = named.map(|tag| (tag_hash(tag), tag.into())).collect();
        if tags.is_empty() {
            return Err(TagError::NoTag { text: text.chars().take(100).collect() });
        }
        tags.sort_unstable();
        tags.dedup();
        Ok(Self { tags: Some(tags.into()) })
    }

    /// Returns whether the expression matches all messages.
    pub fn is_all(&self) -> bool {
        self.tags.is_none()
    }

    /// Returns the tag if the expression has exactly one.
    pub fn single_tag(&self) -> Option<&str> {
        match self.tags.as_deref() {
            Some([(_, tag)]) => Some(tag),
            _ => None,
        }
    }

    /// Returns whether a message with this tag, or without a tag, matches.
    pub fn matches(&self, tag: Option<&str>) -> bool {
        let Some(tags) = &self.tags else { return true };
        let Some(tag) = tag else { return false };
        let hash = tag_hash(tag);
        let from_hash = &tags[tags.partition_point(|(own, _)| *own < hash)..];
        from_hash.iter().take_while(|(own, _)| *own == hash).any(|(_, own)| **own == *tag)
    }
}

/// Java's `String.trim`: strips characters up to U+0020.
fn trim(tag: &str) -> &str {
    tag.trim_matches(|c| c <= ' ')
}

/// Hashes a tag with Java's `String.hashCode`, over UTF-16 units. The empty tag hashes to 0.
fn tag_hash(tag: &str) -> i32 {
    let add = |hash: i32, unit: i32| hash.wrapping_mul(31).wrapping_add(unit);
    if tag.is_ascii() {
        return tag.bytes().fold(0, |hash, byte| add(hash, byte.into()));
    }
    tag.encode_utf16().fold(0, |hash, unit| add(hash, unit.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(expression: &str, matching: &[&str], others: &[&str]) {
        let compiled = TagExpression::new(expression).unwrap();
        for tag in matching {
            assert!(compiled.matches(Some(tag)), "{expression:?} should match {tag:?}");
        }
        for tag in others {
            assert!(!compiled.matches(Some(tag)), "{expression:?} should not match {tag:?}");
        }
    }

    #[test]
    fn tag_hash_matches_java() {
        let known = [
            ("TagA", 2_598_919),
            ("TagB", 2_598_920),
            ("Aa", 2112),
            ("BB", 2112),
            ("中文", 646_394),
            ("😀", 1_772_899),
            ("", 0),
            ("polygenelubricants", i32::MIN),
        ];
        for (tag, hash) in known {
            assert_eq!(tag_hash(tag), hash, "{tag}");
        }
    }

    #[test]
    fn tags_are_split_and_trimmed() {
        check("TagA || TagB", &["TagA", "TagB"], &["TagC", "taga", "TagA ", ""]);
        check("TagA||TagB || ", &["TagA", "TagB"], &[" TagA", "||"]);
        check(" || TagA", &["TagA"], &[""]);
        check("a | b", &["a | b"], &["a", "b"]);
        check("a AND b", &["a AND b"], &["a"]);
        check("* || a", &["*", "a"], &["b"]);
        check("a||||b", &["a", "b"], &[""]);
        check("a|||b", &["a", "|b"], &["b"]);
    }

    #[test]
    fn star_and_empty_expression_match_everything() {
        for all in ["", "*"] {
            let compiled = TagExpression::new(all).unwrap();
            assert!(compiled.is_all() && compiled.matches(None));
        }
        let one = TagExpression::new("a").unwrap();
        assert!(!one.matches(None), "a message without a tag does not match");
    }

    #[test]
    fn colliding_tags_are_distinguished() {
        for (wanted, twin) in [("Aa", "BB"), ("AaAa", "BBBB"), ("中文", "丮敨")] {
            let compiled = TagExpression::new(wanted).unwrap();
            assert_eq!(tag_hash(wanted), tag_hash(twin), "{wanted} {twin}");
            assert!(!compiled.matches(Some(twin)));
        }
        check("BB || Aa || polygenelubricants", &["Aa", "BB", "polygenelubricants"], &["C#"]);
        check("polygenelubricants", &["polygenelubricants"], &["Aa"]);
    }

    #[test]
    fn empty_or_oversized_expression_is_rejected() {
        for text in ["||", " ", "|| || "] {
            let error = TagExpression::new(text).unwrap_err();
            assert!(matches!(error, TagError::NoTag { .. }), "{error}");
        }
        let error = TagExpression::new(&"a".repeat(1 << 20)).unwrap_err();
        assert_eq!(error.to_string(), "the tag expression has 1048576 bytes; the limit is 65536");
    }
}
