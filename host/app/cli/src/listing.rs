//! `weir listing`: commands that choose and try the lister.

use clap::{Args, Subcommand};
use weir_client::admin::join_properties;
use weir_client::admin::model::{ActiveLister, ListingChange, ListingPreview, ManifestLister};
use weir_client::admin::routes::{DiffLister, GetLister, PreviewListing, ResetLister, SetLister};

use super::config_argument::read_config;
use super::global_options::GlobalOptions;
use super::{arguments, key_value, output, preview};

#[derive(Debug, Subcommand)]
pub(super) enum Listing {
    /// Show the lister in use.
    #[command(after_help = "Example:\n  weir listing show")]
    Show,
    /// Switch to a registered lister. It overrides listing.class and listing.config, also after a restart.
    #[command(
        after_help = "Example:\n  weir listing use demo.TenantLister --config '{\"role_property\": \"owner\"}'"
    )]
    Use {
        /// Class name.
        #[arg(value_parser = arguments::class)]
        class: String,
        /// Configuration, overriding that of the class: inline JSON or the path of a JSON file.
        #[arg(long, value_name = "FILE|JSON")]
        config: Option<String>,
        /// Show which topics clients would lose and gain, and change nothing.
        #[arg(long)]
        dry_run: bool,
    },
    /// Switch back to the lister in listing.class.
    #[command(after_help = "Example:\n  weir listing reset")]
    Reset {
        /// Show which topics clients would lose and gain, and change nothing.
        #[arg(long)]
        dry_run: bool,
    },
    /// Show the topics that a client with a given role and properties would see.
    #[command(after_help = "Example:\n  weir listing try acme/shop --role billing -p team=red")]
    Try(TryListing),
}

#[derive(Debug, Args)]
pub(super) struct TryListing {
    /// Namespace, as tenant/namespace.
    #[arg(default_value = "public/default", value_parser = arguments::namespace)]
    namespace: String,
    /// The client's authenticated role.
    #[arg(long)]
    role: Option<String>,
    /// A property that the client sends. May be repeated.
    #[arg(long = "property", short = 'p', value_name = "KEY=VALUE", value_parser = key_value::parse_pair)]
    properties: Vec<(String, String)>,
    /// The client's version string, such as Pulsar-CPP-v3.7.0, for listing.rules.
    #[arg(long, value_name = "VERSION")]
    client_version: Option<String>,
    /// The pattern that the client subscribes to, such as persistent://acme/shop/orders-.*
    #[arg(long, value_name = "REGEX")]
    pattern: Option<String>,
    /// Maximum number of names to print.
    #[arg(long, default_value_t = 1000, value_parser = arguments::number)]
    limit: u64,
}

impl Listing {
    pub(super) async fn run(self, global: &GlobalOptions) -> anyhow::Result<()> {
        let admin = global.admin()?;
        let lister = match self {
            Self::Show => admin.call(GetLister {}).await?,
            Self::Use { class, config, dry_run } => {
                let lister =
                    ManifestLister { class, config: config.as_deref().map(read_config).transpose()? };
                if dry_run {
                    return print_diff(global, &admin.call_with(DiffLister::default(), &Some(lister)).await?);
                }
                admin.call_with(SetLister::default(), &lister).await?
            }
            Self::Reset { dry_run: true } => {
                return print_diff(global, &admin.call_with(DiffLister::default(), &None).await?);
            }
            Self::Reset { dry_run: false } => admin.call(ResetLister::default()).await?,
            Self::Try(TryListing { namespace, role, properties, client_version, pattern, limit }) => {
                key_value::map(&properties)?;
                let (tenant, namespace) = arguments::split_namespace(&namespace);
                let (properties, limit) = (Some(join_properties(&properties)), limit.try_into().ok());
                let route =
                    PreviewListing { tenant, namespace, role, properties, client_version, pattern, limit };
                let listed = admin.call(route).await?;
                return output::result(global.output, &listed, print_preview);
            }
        };
        output::result(global.output, &lister, print_lister)?;
        preview::warn(lister.listings.iter().flat_map(|it| &it.warnings));
        Ok(())
    }
}

fn print_lister(ActiveLister { class, origin, configured, listings, .. }: &ActiveLister) {
    output::line(&match origin.as_str() {
        "file" => format!("topics are listed by {class} (listing.class)"),
        _ if class == configured => format!("topics are listed by {class}, as set through the API"),
        _ => format!("topics are listed by {class}, instead of {configured} (listing.class)"),
    });
    listings.iter().for_each(|change| print_change(change, true));
}

fn print_diff(global: &GlobalOptions, change: &ListingChange) -> anyhow::Result<()> {
    output::result(global.output, change, |change| print_change(change, false))?;
    preview::warn(&change.warnings);
    Ok(())
}

/// Prints what a change does to listings, and if it has been made, how to undo it.
pub(super) fn print_change(change: &ListingChange, is_made: bool) {
    output::line(&change.summary);
    change.examples.iter().for_each(|example| output::line(&format!("  {example}")));
    if let Some(command) = change.undo.as_ref().filter(|_| is_made) {
        output::line(&format!("to undo that: {command}"));
    }
}

fn print_preview(ListingPreview { lister, properties, topics, total, warnings }: &ListingPreview) {
    topics.iter().for_each(|topic| output::line(topic));
    let count = output::pluralize(*total, "topic", "topics");
    let more = if *total > topics.len() as u64 { "; raise --limit to see more" } else { "" };
    output::note(&format!("{lister} lists {count} for the properties {properties:?}{more}"));
    warnings.iter().for_each(|warning| output::note(&format!("warning: {warning}")));
}
