//! When the certificates in use expire.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use x509_cert::Certificate;
use x509_cert::der::Decode as _;

use crate::KeyFile;
use crate::tls::certificates;

/// Unix time, by the configuration key that names the file.
static EXPIRIES: Mutex<BTreeMap<&str, u64>> = Mutex::new(BTreeMap::new());

/// Records files that have been taken into use. A chain ends with its first certificate to expire. A file of
/// authorities ends with its last, because it keeps the old one during a rotation.
pub(crate) fn record(chain: Option<&KeyFile>, authorities: Option<&KeyFile>) {
    let times = |file: &KeyFile| {
        let parsed =
            certificates(file).into_iter().flatten().filter_map(|der| Certificate::from_der(&der).ok());
        parsed.map(|it| it.tbs_certificate().validity().not_after.to_unix_duration().as_secs())
    };
    let mut expiries = EXPIRIES.lock();
    expiries.extend(chain.and_then(|file| Some((file.key, times(file).min()?))));
    expiries.extend(authorities.and_then(|file| Some((file.key, times(file).max()?))));
}

pub(crate) fn register(registry: &mut Registry) {
    let family = Family::<[(&str, &str); 1], Gauge>::default();
    for (key, time) in EXPIRIES.lock().iter() {
        family.get_or_create(&[("key", key)]).set(time.cast_signed());
    }
    let help = "Unix time at which a certificate chain in use, or the last of a file of authorities, expires";
    registry.register("weir_certificate_expiry_timestamp_seconds", help, family);
}
