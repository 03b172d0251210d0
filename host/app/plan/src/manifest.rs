//! Declarative management: the export, comparison and application of a manifest.
//!
//! | Module | Job |
//! | --- | --- |
//! | `options`, `wanted` | A request, and its manifest with the artifacts |
//! | `managed` | What there is now |
//! | `left_out` | What an export lacks |
//! | `difference` | Finds its changes |
//! | `table_item`, `tables` | The same for its lookup tables, and their export |
//! | `plan` | Makes them in a proposal, which validates them |
//! | `structure` | Lists them without a proposal, for read-only roles |
//! | `apply` | The edit that commits the proposal |

mod apply;
mod difference;
mod left_out;
mod managed;
mod options;
mod plan;
mod problems;
mod structure;
mod table_item;
mod tables;
mod wanted;

use weir_model::{Manifest, ManifestExtension, ManifestLister};

pub use self::apply::edit;
use self::managed::{Managed, ManagedClass};
pub use self::options::Options;
pub use self::plan::{Drafted, draft};
pub use self::structure::diff as diff_structure;
pub use self::wanted::{Document, Wanted};
use crate::bindings;
use crate::context::Instance;
use crate::ownership::owner_of;

/// Returns a warning if an export has bindings that the configuration file overrides.
pub fn overridden_warning(instance: &Instance, options: &Options) -> Option<String> {
    let mut hidden = instance.bindings.hidden();
    hidden.retain(|binding| options.covers(owner_of(&binding.id()).as_deref()));
    let first = hidden.first()?.scope();
    let others = if hidden.len() > 1 { format!(" and {} more", hidden.len() - 1) } else { String::new() };
    Some(format!(
        "the configuration file overrides the exported binding of {first}{others}; before you apply the manifest to \
         another server with that file, remove what is overridden from it"
    ))
}

/// Returns the manifest of what has been set through the API.
pub fn export(instance: &Instance, options: &Options) -> Manifest {
    let Managed { classes, bindings, lister } = Managed::of(instance, options);
    let mut manifest = Manifest::default();
    for (class, ManagedClass { upload, config }) in classes {
        let mut entry = ManifestExtension::default();
        entry.class = class.to_string();
        entry.config = config;
        (entry.sha256, entry.signature) =
            upload.map_or((None, None), |(sha256, signature)| (Some(sha256), signature));
        manifest.extensions.push(entry);
    }
    manifest.tables = tables::export(instance, options);
    for table in &mut manifest.tables {
        table.has_file |= options.running;
    }
    manifest.bindings = bindings.iter().map(bindings::details).collect();
    manifest.lister = lister.map(|it| ManifestLister { class: it.class.to_string(), config: it.config });
    if options.all {
        manifest.left_out = left_out::list(instance, options, &manifest);
    }
    manifest
}
