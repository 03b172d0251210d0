//! `weir java`.

use std::path::PathBuf;

use clap::Subcommand;
use serde_json::json;
use weir_project::java::{Compiler, repository};

use super::global_options::GlobalOptions;
use super::output;

#[derive(Debug, Subcommand)]
pub(super) enum Java {
    /// Fetch and verify the compiler's jars, and build it. This needs a JDK 25 or later. Repeat it after an upgrade.
    #[command(after_help = "Example:\n  weir java install /opt/weir-java")]
    Install {
        /// The directory to name in `rocketmq.java-compiler`. Jars that are already in its `lib` are not fetched.
        dir: PathBuf,
        /// URL of a Maven repository [env: WEIR_MAVEN_REPOSITORY] [default: Maven Central]
        #[arg(long, value_name = "URL")]
        repository: Option<String>,
    },
}

impl Java {
    pub(super) fn run(self, global: &GlobalOptions) -> anyhow::Result<()> {
        let Self::Install { dir, repository: url } = self;
        Compiler::install(&dir, &url.unwrap_or_else(repository), &output::note)?;
        let dir = std::path::absolute(&dir).unwrap_or(dir).to_string_lossy().into_owned();
        output::result(global.output, &json!({ "directory": dir }), |_| {
            output::line(&format!(
                "installed the Java compiler; to use it, set rocketmq.java-compiler = {dir:?}"
            ));
        })
    }
}
