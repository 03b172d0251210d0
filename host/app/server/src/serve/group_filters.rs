//! The filters of RocketMQ groups, with the compiler for their Java source.

use std::path::PathBuf;
use std::sync::Arc;

use tracing::warn;
use weir_commit::Committer;
use weir_project::java::{Compiler, UploadError};
use weir_rocketmq::group_filters::{BuildError, GroupFilters, SourceCompiler};
use weir_types::ClassName;

use crate::config::Config;

/// The directory of a compiler. It is opened for each build, so stored components run without it, and it can be
/// installed while weir runs.
struct JavaCompiler(PathBuf);

impl SourceCompiler for JavaCompiler {
    fn compile(&self, class: &ClassName, source: &str) -> Result<Vec<u8>, BuildError> {
        let compiler = Compiler::open(&self.0).map_err(|error| BuildError::Failed(error.to_string()))?;
        compiler.compile_upload(class.as_str(), source).map_err(|error| match error {
            UploadError::Invalid(message) => BuildError::Invalid(message),
            UploadError::Failed(reason) => BuildError::Failed(reason),
        })
    }
}

/// `on_loopback` is whether RocketMQ is served only on loopback.
pub(super) fn open(committer: &Arc<Committer>, config: &Config, on_loopback: bool) -> Arc<GroupFilters> {
    let uploads = config.rocketmq.upload.is_allowed(on_loopback);
    let directory = Some(&config.rocketmq.java_compiler).filter(|path| !path.as_os_str().is_empty());
    let obstacle = if !uploads {
        Some("rocketmq.upload does not allow uploads on these addresses")
    } else if committer.bindings().extensions().requires_signatures() {
        Some("plugins.trusted-keys is set")
    } else {
        None
    };
    if let (Some(_), Some(obstacle)) = (directory, obstacle) {
        warn!("rocketmq.java-compiler is set, but Java source cannot be compiled: {obstacle}");
    }
    let compiler =
        directory.map(|directory| Box::new(JavaCompiler(directory.clone())) as Box<dyn SourceCompiler>);
    GroupFilters::with_compiler(Arc::clone(committer), uploads, compiler)
}
