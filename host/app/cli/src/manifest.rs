//! `weir export`, `weir diff` and `weir apply`: declarative management from a directory.

mod read;
mod table_files;
mod tenant;
mod write;

use std::path::PathBuf;

use clap::Args;
use serde_json::Value;
use weir_client::AdminError;
use weir_client::admin::model::{Binding, ErrorCode, Plan, PlannedChange};
use weir_client::admin::routes::{ApplyManifest, DiffManifest, ExportManifest};

use super::failure::Coded;
use super::filter::describe_filters;
use super::global_options::GlobalOptions;
use super::output::{self, pluralize};
use super::{arguments, preview};

/// A manifest, and the part of the server that it is about.
#[derive(Debug, Args)]
struct Location {
    /// Directory of the manifest, which consists of its *.toml files.
    #[arg(value_name = "DIR")]
    directory: PathBuf,
    /// Manage only this tenant's classes, tables and bindings. A tenant's admin needs it. The manifest may then omit @TENANT.
    #[arg(long)]
    tenant: Option<String>,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  weir export filters --url https://weir.staging.example")]
pub(super) struct Export {
    #[command(flatten)]
    location: Location,
    /// Write what this instance runs, with the rows of all tables. This works while gateway.state is down, empty or older.
    #[arg(long)]
    running: bool,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  weir apply filters --prune")]
pub(super) struct Apply {
    #[command(flatten)]
    location: Location,
    /// Remove the extensions, configurations, bindings and lister that the manifest lacks, and the tables that an earlier one has put.
    #[arg(long)]
    prune: bool,
    /// Fail, and change nothing, if the preview has warnings or is incomplete.
    #[arg(long)]
    strict: bool,
    /// Activate new versions without a trial, even if they were rolled back or reject a binding's present configuration,
    /// accept tables as weir table put --force does, prune classes that consumers use, and set required bindings whose field or topic looks mistaken.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    rejects: preview::Rejects,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  weir diff filters --prune")]
pub(super) struct Diff {
    #[command(flatten)]
    apply: Apply,
    /// Number of recent messages to evaluate on each topic.
    #[arg(long, short = 'n', default_value_t = 1000, value_parser = arguments::number)]
    count: u64,
}

impl Export {
    pub(super) async fn run(self, global: &GlobalOptions) -> anyhow::Result<()> {
        let (admin, Location { directory, tenant }) = (global.admin_showing_progress(true)?, self.location);
        let mut manifest = admin.call(ExportManifest { tenant, running: self.running, all: true }).await?;
        let file = write::write(&directory, &mut manifest, &admin).await?;
        output::result(global.output, &manifest, |manifest| {
            let classes = pluralize(manifest.extensions.len() as u64, "extension", "extensions");
            let bindings = pluralize(manifest.bindings.len() as u64, "binding", "bindings");
            let lister = if manifest.lister.is_some() { "the lister, " } else { "" };
            let tables = Some(manifest.tables.len() as u64).filter(|count| *count > 0);
            let tables = tables.map(|count| pluralize(count, "table", "tables") + ", ").unwrap_or_default();
            output::line(&format!("wrote {lister}{tables}{classes} and {bindings} to {}", file.display()));
            manifest.left_out.iter().for_each(|item| output::note(&format!("the export leaves out {item}")));
        })
    }
}

impl Apply {
    pub(super) async fn run(self, global: &GlobalOptions) -> anyhow::Result<()> {
        let plan = self.send(global, None).await?;
        output::result(global.output, &plan, |plan| {
            print(plan, true);
            match plan.changes.len() as u64 {
                0 => output::line("nothing changed"),
                count => output::paragraph(&format!("applied {}", pluralize(count, "change", "changes"))),
            }
        })?;
        warn(&plan);
        Ok(())
    }

    /// Compares on `count` messages, or else applies.
    async fn send(self, global: &GlobalOptions, count: Option<u64>) -> anyhow::Result<Plan> {
        let admin = global.admin_showing_progress(true)?;
        let mut files = read::Files::read(&self.location.directory)?;
        let (tenant, prune, force) = (self.location.tenant, self.prune, self.force);
        let diff = |count: u64| DiffManifest {
            tenant: tenant.clone(),
            prune,
            force,
            count: count.try_into().ok(),
            timeout: None,
        };
        if let Some(name) = &tenant {
            tenant::complete(&mut files.manifest, name);
        }
        let mut artifacts = files.load_artifacts(&admin, tenant.as_deref(), global.output).await?;
        let tables = files.load_tables(&admin, artifacts.iter().map(|it| it.len() as u64).sum()).await?;
        artifacts.extend(tables);
        if self.prune
            && let Some(ignored) = read::nested_bindings(&self.location.directory)
        {
            let plan = admin.send_manifest(diff(1), &files.manifest, &artifacts).await;
            let changes = plan.map_err(|error| files.locate(error))?.changes;
            if let Some(removal) = changes.iter().find(|it| it.kind == "binding" && it.after.is_null()) {
                anyhow::bail!(
                    "--prune would remove the binding of {}, but {} has bindings and is ignored, because it is in a \
                     subdirectory; move it into the manifest's directory, or out of it",
                    removal.name,
                    ignored.display()
                );
            }
        }
        let sent = match count {
            Some(count) => admin.send_manifest(diff(count), &files.manifest, &artifacts).await,
            None => {
                let (strict, allow_rejects) = (self.strict, self.rejects.allow_rejects);
                let timeout = (!strict).then_some(preview::CHECK_TIMEOUT.as_secs());
                let route = ApplyManifest {
                    tenant,
                    prune,
                    force,
                    strict,
                    allow_rejects,
                    timeout,
                    preview: true,
                    ..Default::default()
                };
                admin.send_manifest(route, &files.manifest, &artifacts).await
            }
        };
        if let Err(AdminError::Refused { code: ErrorCode::StrictRefusal, problems, .. }) = &sent {
            preview::warn(problems.iter().map(|problem| &problem.reason));
            anyhow::bail!(Coded(
                ErrorCode::StrictRefusal,
                "nothing was applied, because of --strict".to_owned()
            ));
        }
        sent.map_err(|error| files.locate(error))
    }
}

impl Diff {
    /// Returns whether anything would change.
    pub(super) async fn run(self, global: &GlobalOptions) -> anyhow::Result<bool> {
        let is_strict = self.apply.strict;
        let plan = self.apply.send(global, Some(self.count)).await?;
        print_diff(global, &plan)?;
        if is_strict && plan.preview.as_ref().is_some_and(|preview| preview.objections().next().is_some()) {
            anyhow::bail!(Coded(
                ErrorCode::StrictRefusal,
                "the preview has warnings, which --strict does not allow".to_owned()
            ));
        }
        Ok(!plan.changes.is_empty())
    }
}

/// Prints the differences for one class or table, which a command has put into a manifest.
pub(super) async fn preview_part(
    global: &GlobalOptions,
    name: &str,
    wanted: &weir_client::admin::model::Manifest,
    files: &[bytes::Bytes],
    force: bool,
) -> anyhow::Result<()> {
    let tenant = name.split_once('@').map(|(_, tenant)| tenant.to_owned());
    let route = DiffManifest { tenant, force, ..Default::default() };
    let mut plan = match global.admin()?.send_manifest(route, wanted, files).await {
        // The user has written no manifest, so its items need no names.
        Err(AdminError::Refused { code, problems, .. }) if !problems.is_empty() => {
            let reasons = Vec::from_iter(problems.into_iter().map(|problem| problem.reason));
            anyhow::bail!(Coded(code, reasons.join("; ")))
        }
        result => result?,
    };
    plan.kept.clear();
    print_diff(global, &plan)
}

fn print_diff(global: &GlobalOptions, plan: &Plan) -> anyhow::Result<()> {
    output::result(global.output, plan, |plan| {
        print(plan, false);
        if plan.changes.is_empty() {
            output::line("nothing would change");
        }
    })?;
    warn(plan);
    Ok(())
}

fn warn(plan: &Plan) {
    preview::warn(&plan.warnings);
    preview::warn(plan.preview.iter().flat_map(|it| it.overrides.iter().chain(it.objections())));
    plan.preview.iter().for_each(|it| preview::advise(&it.advice));
}

fn print(Plan { changes, kept, preview, .. }: &Plan, is_applied: bool) {
    for PlannedChange { kind, name, before, after, .. } in changes {
        let action = match (before, after) {
            (Value::Null, _) if kind != "lister" => "add",
            (_, Value::Null) if kind != "lister" => "remove",
            _ => "change",
        };
        output::line(&match kind.as_str() {
            "binding" => format!("{action} the binding of {name}"),
            "config" => format!("{action} the configuration of {name}"),
            "lister" => format!("use the lister {name}"),
            _ => format!("{action} the {kind} {name}"),
        });
        for (sign, value) in [('-', before), ('+', after)].into_iter().filter(|(_, value)| !value.is_null()) {
            let binding = serde_json::from_value::<Binding>(value.clone()).ok().filter(|_| kind == "binding");
            let text = binding
                .as_ref()
                .map(describe_filters)
                .or(value.as_str().filter(|_| kind == "extension" || kind == "table").map(str::to_owned));
            output::line(&format!("  {sign} {}", text.unwrap_or_else(|| value.to_string())));
        }
    }
    if let Some(preview) = preview {
        preview::print(&preview.subscriptions);
        preview.listings.iter().for_each(|change| super::listing::print_change(change, is_applied));
    }
    for item in kept {
        output::note(&format!("the manifest lacks {item}, which stays; --prune removes it"));
    }
}
