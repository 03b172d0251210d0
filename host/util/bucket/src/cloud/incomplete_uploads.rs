//! Listing of incomplete multipart uploads. S3 and GCS retain and bill for them until they are aborted.
//! `object_store` cannot list them, but it signs the request.
//!
//! Source: `ListMultipartUploads` of the S3 API, which the GCS XML API also implements.

use std::error::Error;

use object_store::path::Path;
use object_store::signer::{Method, SignedUrlOptions};

use super::requests::IDLE_TIMEOUT;
use super::{CloudBackend, part};
use crate::error::VisitError;

/// Calls `visit` with the object name and upload ID of each incomplete upload.
pub(super) fn list(
    cloud: &CloudBackend,
    visit: &mut dyn FnMut(&str, &str) -> Result<(), VisitError>,
) -> Result<(), VisitError> {
    let mut markers = Vec::new();
    loop {
        let (signer, client) = (cloud.store.clone(), cloud.requests.clone());
        let query = [("uploads", String::new()), ("prefix", format!("{}/", cloud.prefix))];
        let query = SignedUrlOptions::new().with_query(query.into_iter().chain(markers));
        let page = cloud.wait(async move {
            // The empty path addresses the bucket itself.
            let url = signer.signed_url_opts(Method::GET, &Path::default(), IDLE_TIMEOUT, &query).await?;
            // The URL contains the signature.
            let failed = |error: reqwest::Error| generic(error.without_url());
            let response = client.get(url).send().await.map_err(failed)?;
            let status = response.status();
            let text = response.text().await.map_err(failed)?;
            if status.is_success() { Ok(text) } else { Err(generic(format!("{status}: {text}"))) }
        })?;
        for (name, upload) in parse_uploads(&page) {
            visit(&name, &upload)?;
        }
        markers = next_page_query(&page);
        if markers.is_empty() {
            return Ok(());
        }
    }
}

fn generic(source: impl Into<Box<dyn Error + Send + Sync>>) -> object_store::Error {
    object_store::Error::Generic { store: "ListMultipartUploads", source: source.into() }
}

fn parse_uploads(page: &str) -> impl Iterator<Item = (String, String)> {
    page.split("<Upload>").skip(1).filter_map(|one| {
        let (key, upload) = (text(part(one, "Key")?), text(part(one, "UploadId")?));
        let name = key.rsplit('/').next().unwrap_or_default().to_owned();
        Some((name, upload))
    })
}

/// Returns the query parameters for the next page, or none after the last page.
fn next_page_query(page: &str) -> Vec<(&'static str, String)> {
    let marker = |to, from| part(page, from).map(|marker| (to, text(marker)));
    let markers = [marker("key-marker", "NextKeyMarker"), marker("upload-id-marker", "NextUploadIdMarker")];
    let is_last = part(page, "IsTruncated") != Some("true");
    markers.into_iter().flatten().filter(|(_, marker)| !is_last && !marker.is_empty()).collect()
}

/// Unescapes XML text.
fn text(xml: &str) -> String {
    let characters =
        [("&lt;", "<"), ("&gt;", ">"), ("&quot;", "\""), ("&apos;", "'"), ("&#34;", "\""), ("&#39;", "'")];
    let text = characters.iter().fold(xml.to_owned(), |text, (from, to)| text.replace(from, to));
    text.replace("&amp;", "&")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_uploads_and_next_page_markers() {
        let page = "<?xml version=\"1.0\"?><ListMultipartUploadsResult><Bucket>b</Bucket><KeyMarker></KeyMarker>\
            <NextKeyMarker>a&amp;b/7-1-0000000000000001.ledger</NextKeyMarker>\
            <NextUploadIdMarker>two</NextUploadIdMarker><IsTruncated>true</IsTruncated>\
            <Upload><Key>a&amp;b/7-1-0000000000000000.ledger</Key><UploadId>one</UploadId></Upload>\
            <Upload><Key>a&amp;b/7-1-0000000000000001.ledger</Key><UploadId>two</UploadId></Upload>\
            </ListMultipartUploadsResult>";
        let found: Vec<_> = parse_uploads(page).collect();
        let expected = [("7-1-0000000000000000.ledger", "one"), ("7-1-0000000000000001.ledger", "two")];
        assert_eq!(found, expected.map(|(name, upload)| (name.to_owned(), upload.to_owned())));
        let marker = |name, value: &str| (name, value.to_owned());
        assert_eq!(
            next_page_query(page),
            [marker("key-marker", "a&b/7-1-0000000000000001.ledger"), marker("upload-id-marker", "two")]
        );
        assert_eq!(next_page_query(&page.replace("true", "false")), []);
    }
}
