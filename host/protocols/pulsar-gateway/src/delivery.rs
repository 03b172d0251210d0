//! Delivery to consumers, from their admission to their acknowledgements.
//!
//! | Module | Purpose |
//! | --- | --- |
//! | `memory` | Accounting for held entries |
//! | `queue`, `numbering`, `batch_form`, `acks`, `confirmation`, `compaction` | Acknowledgements, held entries and permits of a filtered consumer, without I/O |
//! | `subscriptions`, `properties`, `stored_filter`, `evaluation`, `witness`, `advice`, `dead_letter`, `tail` | The jobs that a filtered consumer needs |
//! | `admission`, `filtered`, `consumer` | A consumer |
//! | `departures` | Forgetting subscriptions that have been deleted |

pub(crate) mod acks;
pub(crate) mod admission;
pub(crate) mod advice;
pub(crate) mod batch_form;
mod compaction;
mod confirmation;
pub(crate) mod consumer;
pub(crate) mod dead_letter;
pub(crate) mod departures;
mod evaluation;
pub(crate) mod filtered;
pub(crate) mod memory;
pub(crate) mod numbering;
pub(crate) mod properties;
pub(crate) mod queue;
pub(crate) mod stored_filter;
pub(crate) mod subscriptions;
mod surplus;
pub(crate) mod tail;
mod witness;
