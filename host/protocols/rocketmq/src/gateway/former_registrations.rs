//! Adoption of the filters in the directory of the former key `gateway.registrations`, which has a file for each group and
//! topic. The files stay. A claim in the shared state marks each as adopted, so that it does not
//! bring back a filter that is removed later.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde::Deserialize;
use tokio::task::spawn_blocking;
use tracing::warn;
use weir_registry::RegisterError;
use weir_state::Stores;

use super::Gateway;
use crate::group_filters::{GroupError, GroupFilters, Upload};

const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// The member that uploads these filters. Connection IDs are higher.
const MEMBER: u64 = 0;

/// The content of a file.
#[derive(Deserialize)]
struct Stored {
    topic: String,
    group: String,
    class: String,
    /// The uploaded filter, in base64.
    body: String,
}

impl Gateway {
    /// Returns once the shared state has the filters. A group would be served with another filter before that.
    pub(super) async fn adopt_registrations(&self) {
        let Some(directory) = &self.options.registrations else { return };
        while let Err(error) = adopt(directory, &self.filters, &self.options.stores).await {
            let reason = format!("cannot adopt the filters in gateway.registrations: {error}");
            if self.options.unready_reason.send_replace(Some(reason.clone())).as_ref() != Some(&reason) {
                warn!(reason, "not ready");
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }
}

async fn adopt(directory: &Path, filters: &Arc<GroupFilters>, stores: &Stores) -> io::Result<()> {
    let directory = directory.to_owned();
    let list = move || fs::read_dir(directory)?.map(|entry| Ok(entry?.path())).collect::<io::Result<_>>();
    let files: Vec<PathBuf> = spawn_blocking(list).await??;
    for file in files.into_iter().filter(|file| file.extension().is_some_and(|it| it == "json")) {
        let mark = format!("rocketmq/adopted/{}", file.file_stem().unwrap_or_default().to_string_lossy());
        if stores.claim::<bool>(mark.clone(), None).await?.is_some() {
            continue;
        }
        let filters = Arc::clone(filters);
        if spawn_blocking(move || register(&file, &filters)).await?? {
            stores.claim(mark, Some(true)).await?;
        }
    }
    Ok(())
}

/// Registers the filter in a file, unless its group has one. Returns false if the file is unusable. Blocks.
fn register(file: &Path, filters: &GroupFilters) -> io::Result<bool> {
    let Some(content) = weir_files::if_found(fs::read(file))? else { return Ok(false) };
    let reason = match parse(&content, format!("the file {}", file.display())) {
        Err(reason) => reason,
        Ok(upload) => match filters.register_with(&upload, false, || Ok(()), &|_| ()) {
            Ok(_) => return Ok(true),
            Err(GroupError::Register(RegisterError::Store(error))) => return Err(error),
            Err(error) => error.to_string(),
        },
    };
    warn!(file = %file.display(), reason, "cannot adopt a filter in gateway.registrations; the next start tries again");
    Ok(false)
}

fn parse(content: &[u8], from: String) -> Result<Upload, String> {
    let Stored { topic, group, class, body } =
        serde_json::from_slice(content).map_err(|error| error.to_string())?;
    let body = BASE64_STANDARD.decode(body).map_err(|error| error.to_string())?.into();
    Ok(Upload { topic, group, class, body, member: MEMBER, from })
}
