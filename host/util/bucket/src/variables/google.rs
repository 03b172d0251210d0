//! Google's credential files. `object_store` reads only plain UTF-8, and does not explain a type that it lacks.

use std::io::ErrorKind;
use std::path::Path;

use serde::Deserialize;

use super::Variable;

const KEY: &str = "GOOGLE_SERVICE_ACCOUNT_KEY";
const KEY_FILES: [&str; 2] = ["GOOGLE_SERVICE_ACCOUNT", "GOOGLE_SERVICE_ACCOUNT_PATH"];
const APPLICATION_FILE: &str = "GOOGLE_APPLICATION_CREDENTIALS";

/// The file below `$HOME` that is used if no variable has credentials.
const GCLOUD_FILE: &str = ".config/gcloud/application_default_credentials.json";

const SERVICE_ACCOUNT: &str = "service_account";

#[derive(Deserialize)]
struct Document {
    r#type: String,
}

/// Checks the type of the credentials that `object_store` will choose, and replaces the path of a service account's key
/// with its decoded text. A file that is unreadable or not JSON is left for `object_store` to report.
pub(super) fn load_credentials(variables: &mut Vec<Variable>, home: Option<&str>) -> Result<(), String> {
    let last = |names: &[&str]| variables.iter().rfind(|(name, _)| names.contains(&name.as_str()));
    if let Some((name, key)) = last(&[KEY]) {
        return supported_type(name, key).map(drop);
    }
    let (source, path) =
        match (last(&KEY_FILES), last(&["GOOGLE_BEARER_TOKEN"]), last(&[APPLICATION_FILE]), home) {
            (Some((name, path)), ..) | (None, None, Some((name, path)), _) => {
                (format!("{path} ({name})"), path.clone())
            }
            (None, None, None, Some(home)) => {
                (format!("{home}/{GCLOUD_FILE}"), format!("{home}/{GCLOUD_FILE}"))
            }
            _ => return Ok(()),
        };
    // A pipe cannot be read twice.
    if !Path::new(&path).is_file() {
        return Ok(());
    }
    let text = match weir_text::read(Path::new(&path)) {
        Ok(text) => text,
        Err(error) if error.kind() == ErrorKind::InvalidData => {
            return Err(format!("cannot read {source}: {error}"));
        }
        Err(_reported_when_used) => return Ok(()),
    };
    if supported_type(&source, &text)?.as_deref() == Some(SERVICE_ACCOUNT) {
        variables.retain(|(name, _)| name != APPLICATION_FILE && !KEY_FILES.contains(&name.as_str()));
        variables.push((KEY.to_owned(), text));
    }
    Ok(())
}

/// Returns the type of a document, if it has one.
fn supported_type(source: &str, text: &str) -> Result<Option<String>, String> {
    let Ok(Document { r#type }) = weir_text::json::from_slice(text.as_bytes()) else { return Ok(None) };
    if matches!(r#type.as_str(), SERVICE_ACCOUNT | "authorized_user") {
        return Ok(Some(r#type));
    }
    Err(format!(
        "{source} has credentials of type \"{:.40}\", which are not supported; use a service account's key, or the \
         machine's service account",
        weir_text::escape(&r#type)
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::address::OffloadAddress;
    use crate::variables::tests::variables;

    fn load(assignments: &str) -> Result<Vec<Variable>, String> {
        "gs://b".parse::<OffloadAddress>().unwrap().variables(variables(assignments), None)
    }

    #[test]
    fn unsupported_type_is_refused_by_name_wherever_it_would_be_used() {
        let home = tempfile::tempdir().unwrap();
        let file = home.path().join(GCLOUD_FILE);
        std::fs::create_dir_all(file.parent().unwrap()).unwrap();
        let (home, path) = (home.path().display(), file.display());
        for kind in ["external_account", "impersonated_service_account"] {
            let text = format!(r#"{{"type":"{kind}"}}"#);
            std::fs::write(&file, &text).unwrap();
            for used in [
                format!("{APPLICATION_FILE}={path}"),
                format!("{}={path}", KEY_FILES[0]),
                format!("{KEY}={text}"),
                format!("HOME={home}"),
            ] {
                let error = load(&used).unwrap_err();
                assert!(error.contains(&format!("type \"{kind}\", which are not supported")), "{error}");
            }
        }
        let unused = format!("{APPLICATION_FILE}={path} GOOGLE_BEARER_TOKEN=t");
        assert_eq!(load(&format!("HOME={home} {unused}")), Ok(variables(&unused)));
    }

    #[test]
    fn service_account_key_is_decoded() {
        let (file, text) = (tempfile::NamedTempFile::new().unwrap(), "{\n\"type\": \"service_account\"}");
        let windows = format!("\u{feff}{text}").replace('\n', "\r\n");
        for bytes in
            [text.into(), Vec::from_iter(windows.encode_utf16().flat_map(u16::to_le_bytes)), windows.into()]
        {
            std::fs::write(&file, bytes).unwrap();
            for name in [APPLICATION_FILE, KEY_FILES[1]] {
                assert_eq!(
                    load(&format!("{name}={}", file.path().display())),
                    Ok(vec![(KEY.to_owned(), text.to_owned())])
                );
            }
        }
    }
}
