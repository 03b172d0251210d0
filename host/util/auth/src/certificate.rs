//! Roles from client certificates.

use std::sync::Arc;

use x509_cert::Certificate;
use x509_cert::der::Decode as _;
use x509_cert::der::oid::db::rfc4519::COMMON_NAME;
use x509_cert::ext::pkix::name::DirectoryString;

use crate::authenticator::{AuthError, checked_role};

/// Returns the subject's common name. Of several, Pulsar takes the first in RFC 2253 order, which is the last in
/// the certificate.
pub(crate) fn role(der: &[u8]) -> Result<Arc<str>, AuthError> {
    let certificate = Certificate::from_der(der)
        .map_err(|error| AuthError::unacceptable(format!("cannot read the client certificate: {error}")))?;
    let name = certificate.tbs_certificate().subject().iter().filter(|part| part.oid == COMMON_NAME).last();
    let name = name.and_then(|name| DirectoryString::try_from(&name.value).ok());
    let name =
        name.ok_or_else(|| AuthError::unacceptable("the client certificate has no common name (CN)"))?;
    checked_role(&name.value()).map_err(AuthError::unacceptable)
}
