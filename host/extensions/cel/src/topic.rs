//! The names that equal `topic`.

use cel::common::value::Val;
use weir_types::TopicName;

use crate::value::{self, Note};

/// Returns the names of a value that is a Pulsar topic: in full, without its domain and its last part, each with and without
/// the partition. The most specific comes first.
#[inline]
pub(crate) fn names<'b>(value: &'b (dyn Val + '_)) -> Option<[&'b str; 6]> {
    let full = value::text(value).filter(|_| matches!(value::note(value), Some(Note::Topic)))?;
    let topic = TopicName::new(full).ok().filter(|it| it.as_str() == full)?;
    let starts = [full, topic.without_domain(), topic.local()].map(|name| full.len() - name.len());
    let ends = [full.len(), topic.base().as_str().len()];
    Some(std::array::from_fn(|index| &full[starts[index % 3]..ends[index / 3]]))
}
