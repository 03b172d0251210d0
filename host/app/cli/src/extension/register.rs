//! `weir extension register`: uploads a component as the active version of its class, or as a candidate.

use std::path::PathBuf;

use anyhow::{Context as _, anyhow, bail};
use clap::Args;
use serde_json::Value;
use weir_client::Admin;
use weir_client::admin::Upload;
use weir_client::admin::model::{ManifestExtension, Registered};
use weir_client::admin::routes::{GetExtension, ListExtensions, RegisterExtension, UploadExtension};
use weir_registry::RegisterError;
use weir_text::ShellCommand;

use crate::arguments;
use crate::artifact::{self, Component, describe_build};
use crate::config_argument::read_config;
use crate::global_options::GlobalOptions;
use crate::output::{self, Format};

#[derive(Debug, Args)]
pub(crate) struct Register {
    /// Component file, a pipe such as /dev/stdin, or oci://REGISTRY/NAME:TAG, which is pulled with its
    /// signatures. Native libraries can only be loaded from the plugin directory.
    file: PathBuf,
    /// Signature of the component: the file that cosign sign-blob --bundle writes.
    #[arg(long, value_name = "BUNDLE")]
    signature: Option<PathBuf>,
    /// Class name to register. Defaults to the class that the component declares.
    #[arg(long, value_parser = arguments::class)]
    class: Option<String>,
    /// Register it for this tenant only, as the class CLASS@TENANT.
    #[arg(long)]
    tenant: Option<String>,
    /// Configuration: inline JSON or the path of a JSON file. It takes effect together with the component.
    #[arg(long, value_name = "FILE|JSON")]
    config: Option<String>,
    /// Activate it without a trial, even if it was rolled back, fails on recent listings, or rejects a binding's
    /// configuration. Such a binding pauses, unless its failure policy is `deliver`.
    #[arg(long)]
    force: bool,
    /// Register it as a candidate, which runs beside the active version and does not affect delivery.
    #[arg(long, conflicts_with = "force")]
    shadow: bool,
    /// Show how the verdicts on recent messages and topic listings would change, and change nothing.
    #[arg(long, conflicts_with = "shadow")]
    dry_run: bool,
    /// Exists to explain that only `weir try` has this option.
    #[arg(long, hide = true)]
    grant: Vec<String>,
}

impl Register {
    pub(super) async fn run(self, global: &GlobalOptions) -> anyhow::Result<()> {
        if !self.grant.is_empty() {
            bail!(
                "only weir try takes --grant. For a server, add `grants = {:?}` \
                 under [extensions.\"CLASS\"] in its configuration file, and send it SIGHUP",
                self.grant
            );
        }
        let component = artifact::fetch(&self.file, self.signature.as_deref(), global.output).await?;
        let config = self.config.as_deref().map(read_config).transpose()?;
        if self.class.is_none() {
            let form = weir_runtime::sniff(&component.bytes).map_err(RegisterError::NotAnArtifact);
            form.with_context(|| self.file.display().to_string())?;
        }
        if self.dry_run {
            return self.preview(global, component, config).await;
        }
        let admin = global.admin()?;
        // The response lacks the old checksum. If this fails, the upload reports why.
        let before = match global.output {
            Format::Table => admin.call(ListExtensions {}).await.unwrap_or_default(),
            Format::Json => Vec::new(),
        };
        let registered = self.upload(&admin, component, config).await?;
        if global.output == Format::Json {
            return output::json(&registered);
        }
        let Registered { class, unchanged, replaced, reconfigured, .. } = &registered;
        let before = before.iter().find(|old| old.class == *class && old.scope.is_none());
        let checksum = match before {
            Some(old) if *replaced && !unchanged && !self.shadow => {
                format!("{} -> {}", old.crc32, registered.crc32)
            }
            _ => registered.crc32.clone(),
        };
        let build = format!("{}, CRC {checksum}", describe_build(&admin, &registered).await);
        if self.shadow {
            let status = match (unchanged, replaced) {
                (true, _) => "is already running in shadow mode; nothing changed",
                (false, true) => "is running in shadow mode and replaces the previous candidate",
                (false, false) => "is running in shadow mode",
            };
            output::line(&format!("the candidate of {class} {status} ({build})"));
            let diff = ShellCommand::new("weir extension diff").arg(class);
            output::line(&format!("compare it with the active version: {diff}"));
            return Ok(());
        }
        let extension = admin.call(GetExtension { class: class.clone(), scope: None }).await.ok();
        let notes = extension.iter().filter_map(|it| it.other.get("notes")?.as_array()).flatten();
        notes.filter_map(Value::as_str).for_each(output::note);
        if extension.is_some_and(|extension| extension.is_unconfigured()) {
            output::line(&format!("{class} is registered ({build})"));
            output::line(&super::configuration_note(class));
            return Ok(());
        }
        let status = match (unchanged, replaced) {
            (true, _) if *reconfigured => "was already active; its configuration was updated",
            (true, _) => "was already active; nothing changed",
            (false, true) => "is now active and replaces the previous version",
            (false, false) => "is now active",
        };
        output::line(&format!("{class} {status} ({build})"));
        Ok(())
    }

    async fn preview(
        self,
        global: &GlobalOptions,
        Component { bytes, signature }: Component,
        config: Option<Value>,
    ) -> anyhow::Result<()> {
        let class = match self.class {
            Some(class) => class,
            None => artifact::inspect_bytes(&bytes, &self.file)
                .map_err(|error| anyhow!("{error:#}. To let the server load it instead, add --class"))?
                .class
                .to_string(),
        };
        let mut extension = ManifestExtension::default();
        extension.class = artifact::full_name(class, self.tenant.as_deref())?;
        extension.sha256 = Some(weir_registry::digest_of(&bytes));
        extension.size = Some(bytes.len() as u64);
        extension.signature = signature;
        extension.config = config;
        super::preview(global, extension, &[bytes.into()], self.force).await
    }

    async fn upload(
        &self,
        admin: &Admin,
        Component { bytes, signature }: Component,
        config: Option<Value>,
    ) -> anyhow::Result<Registered> {
        let upload = Upload { component: bytes.into(), signature, config };
        let (tenant, force, shadow) = (self.tenant.clone(), self.force, self.shadow);
        let Some(class) = self.class.clone() else {
            return Ok(admin
                .register(UploadExtension { tenant, force, shadow, expect: None }, upload)
                .await?);
        };
        let class = artifact::full_name(class, tenant.as_deref())?;
        Ok(admin.register(RegisterExtension { class, force, shadow, expect: None }, upload).await?)
    }
}
