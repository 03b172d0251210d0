//! Filters that read what an earlier allow list hides. They would see a hidden amount as 0, and reject every message.

use std::sync::Arc;

use weir_registry::ConfiguredExtension;
use weir_schema::decode::{PayloadRead, ReadExtent};
use weir_types::{ClassName, Field, MessageFilter, MessagePart};

use crate::required::RequiredName;

/// A filter that may read what an allow list hides.
pub(super) struct HiddenRead {
    pub(super) text: String,
    /// Whether that is known, because the filter is built in.
    pub(super) is_certain: bool,
}

/// Takes the steps of a chain that are called, each with its required binding. Blocks.
pub(super) fn find<'a>(
    steps: impl Iterator<Item = (&'a Arc<ConfiguredExtension>, Option<&'a RequiredName>)>,
) -> Vec<HiddenRead> {
    let (mut lists, mut found) = (Vec::<(&Arc<ConfiguredExtension>, &RequiredName)>::new(), Vec::new());
    for (step, required) in steps {
        match (step.is_transform(), required) {
            (true, Some(name)) if step.is_built_in() => lists.push((step, name)),
            // It may put anything in their place.
            (true, _) => lists.clear(),
            (false, _) => {
                found.extend(lists.iter().find_map(|(list, name)| check(step, &*list.filter().ok()?, name)));
            }
        }
    }
    found
}

fn check(
    filter: &Arc<ConfiguredExtension>,
    list: &dyn MessageFilter,
    name: &RequiredName,
) -> Option<HiddenRead> {
    let describe = |class: &ClassName, part: String, remedy: &str| HiddenRead {
        text: format!(
            "{class} {part} the allow list of the required binding {name} hides, so it could reject every message; {remedy}"
        ),
        is_certain: filter.is_built_in(),
    };
    let whole = PayloadRead { path: Vec::new(), extent: ReadExtent::Whole };
    let reads_payload = filter.reads().contains(&Field::Payload) && list.hides(MessagePart::Payload(&whole));
    for field in filter.reads().iter() {
        let (part, remedy) = match field {
            Field::Property(name) | Field::Number(name) if list.hides(MessagePart::Property(Some(name))) => (
                format!("reads the property {name:?}, which"),
                "add it to allow-properties, or change the filter",
            ),
            Field::Properties if list.hides(MessagePart::Property(None)) => (
                "reads all properties, of which some are ones that".to_owned(),
                "check that it needs only allowed ones",
            ),
            Field::Payload if reads_payload && filter.is_built_in() => {
                let reads = filter.filter().ok()?.payload_reads();
                let Some(read) = reads.iter().find(|read| list.hides(MessagePart::Payload(read))) else {
                    continue;
                };
                let path = match read.extent {
                    _ if read.path.is_empty() => read.to_string(),
                    ReadExtent::Size => format!("{read}.**"),
                    _ => read.to_string(),
                };
                (format!("reads {path} in the payload, which"), "allow that path, or change the filter")
            }
            Field::Payload if reads_payload => (
                "reads the payload, and may need a field that".to_owned(),
                "check that it needs only allowed ones",
            ),
            _ => continue,
        };
        return Some(describe(filter.class(), part, remedy));
    }
    None
}
