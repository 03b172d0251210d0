//! `weir new` and `weir build`.

use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::{Context, anyhow};
use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Args, ValueEnum};
use serde_json::json;
use weir_project::{BuildOptions, Kind, Language, Manifest};
use weir_text::ShellCommand;

use super::environment::env_var;
use super::global_options::GlobalOptions;
use super::{output, try_extension};

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  weir new urgent --lang python")]
pub(super) struct New {
    /// Directory of the project. It must be new or empty.
    dir: PathBuf,
    /// Programming language.
    #[arg(long, value_parser = language_parser())]
    lang: &'static Language,
    /// Kind of extension.
    #[arg(long, value_enum, default_value_t = KindArg::Filter)]
    kind: KindArg,
    /// Name of the project and its artifacts [default: the directory's name]
    #[arg(long)]
    name: Option<String>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum KindArg {
    /// Decides which messages a subscription receives.
    Filter,
    /// Decides which topics a client sees.
    Lister,
    /// Changes the payload and the properties of messages (Rust and Python).
    Transform,
}

fn language_parser() -> impl TypedValueParser<Value = &'static Language> {
    PossibleValuesParser::new(Language::ALL.map(|language| language.name))
        .try_map(|name| Language::named(&name))
}

impl New {
    pub(super) fn run(self, global: &GlobalOptions) -> anyhow::Result<()> {
        let kind = match self.kind {
            KindArg::Filter => Kind::Filter,
            KindArg::Lister => Kind::Lister,
            KindArg::Transform => Kind::Transform,
        };
        let name = self.name.map_or_else(|| directory_name(&self.dir), Ok)?;
        let manifest = Manifest::new(&name, self.lang, kind)
            .map_err(|error| anyhow!("{error}; choose another with --name"))?;
        let workspace = weir_project::create(&self.dir, &manifest, &output::note)?;

        let (class, source) = (manifest.initial_class(), self.dir.join(manifest.source()));
        let (dir, source) = (self.dir.to_string_lossy(), source.to_string_lossy());
        let workspace = workspace.as_deref().map(Path::to_string_lossy);
        let created = json!({ "directory": dir, "name": name, "class": class, "source": source, "workspace": workspace });
        output::result(global.output, &created, |_| {
            output::line(&format!("created the {} {class} in {source}", kind.name()));
            if let Some(root) = &workspace {
                output::line(&format!("added it to the Cargo workspace in {root}"));
            }
            output::paragraph(&format!("Next, run these in {dir}:"));
            output::line("  weir build");
            let artifact = format!("dist/{name}.wasm");
            output::line(&format!(
                "  {}",
                ShellCommand::new("weir try").arg(&artifact).flags("--input messages.jsonl")
            ));
            output::line(&format!("  {}", ShellCommand::new("weir extension register").arg(&artifact)));
        })
    }
}

fn directory_name(dir: &Path) -> anyhow::Result<String> {
    let dir = std::path::absolute(dir).context("cannot determine the current directory")?;
    Ok(dir.file_name().unwrap_or_default().to_string_lossy().into_owned())
}

#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  weir build urgent\n\nThe samples run with the options of weir try that [samples] sets in the project's weir.toml."
)]
pub(super) struct Build {
    /// Directory of the project. The component is written to `dist/NAME.wasm` in it.
    #[arg(default_value = ".")]
    dir: PathBuf,
    /// Also build the native library `dist/NAME.so` (Rust only). If the component then fails, only the library is written.
    #[arg(long)]
    native: bool,
    /// Leave your own code unoptimized, so that a backtrace shows all its functions (Rust only).
    #[arg(long)]
    debug: bool,
    /// Install build tools here, to share them between projects [env: WEIR_TOOLS_DIR] [default: .weir/tools in
    /// the project]
    #[arg(long, value_name = "DIR")]
    tools_dir: Option<PathBuf>,
    /// Fail, and write nothing, if there is a warning, such as a type error or a sample with the wrong verdict.
    #[arg(long)]
    strict: bool,
    /// Do not run the sample messages in `messages.jsonl`.
    #[arg(long)]
    no_samples: bool,
}

impl Build {
    pub(super) fn run(self, global: &GlobalOptions) -> anyhow::Result<()> {
        let tools_dir = self.tools_dir.or_else(|| env_var("WEIR_TOOLS_DIR").map(PathBuf::from));
        let sample_runner = (!self.no_samples).then(std::env::current_exe).transpose();
        let sample_runner = sample_runner.context("cannot find the weir binary, which runs the samples")?;
        let options = BuildOptions {
            native: self.native,
            debug: self.debug,
            tools_dir,
            sample_runner,
            sample_arguments: try_extension::sample_arguments(&Manifest::read(&self.dir)?.samples)?,
            strict: self.strict,
        };
        let start = Instant::now();
        let artifacts = weir_project::build(&self.dir, &options, &output::note)?;
        let warnings = match artifacts.warnings.len() as u64 {
            0 => String::new(),
            count => {
                format!(" with {}", output::pluralize(count, "warning", "warnings"))
            }
        };
        output::note(&format!("Finished in {:.1} s{warnings}", start.elapsed().as_secs_f64()));
        output::result(global.output, &artifacts, |artifacts| {
            for path in artifacts.component.iter().chain(&artifacts.native) {
                output::line(&format!("built {}", path.display()));
            }
        })
    }
}
