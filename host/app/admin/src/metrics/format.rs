//! Exposition formats of `/metrics`: Prometheus' classic text format and OpenMetrics 1.0.
//!
//! Both have the same samples. The classic encoder of `prometheus_client` would spell the bounds of buckets in another
//! way, which gives other series, and has no untyped form for Pulsar's `_count` gauges.

use std::fmt::{self, Write as _};

use axum::http::{HeaderMap, header};
use prometheus_client::registry::Registry;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Format {
    Classic,
    OpenMetrics,
}

impl Format {
    /// Selects OpenMetrics if the `Accept` headers list it and do not prefer `text/plain`.
    pub(super) fn negotiate(headers: &HeaderMap) -> Self {
        let quality = |media_type: &str| {
            let values = headers.get_all(header::ACCEPT).iter().filter_map(|value| value.to_str().ok());
            let qualities = values.flat_map(|value| value.split(',')).filter_map(|range| {
                let mut parts = range.split(';').map(str::trim);
                parts.next().filter(|name| name.eq_ignore_ascii_case(media_type))?;
                parts.find_map(|part| part.strip_prefix("q=")).map_or(Some(1.0), |q| q.parse().ok())
            });
            qualities.fold(0.0, f32::max)
        };
        let open_metrics = quality("application/openmetrics-text");
        if open_metrics > 0.0 && open_metrics >= quality("text/plain") {
            Self::OpenMetrics
        } else {
            Self::Classic
        }
    }

    pub(super) fn content_type(self) -> &'static str {
        match self {
            Self::Classic => "text/plain; version=0.0.4; charset=utf-8",
            Self::OpenMetrics => "application/openmetrics-text; version=1.0.0; charset=utf-8",
        }
    }

    pub(super) fn encode(self, registry: &Registry) -> Result<String, fmt::Error> {
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, registry)?;
        match self {
            Self::Classic => to_classic(&text),
            Self::OpenMetrics => Ok(text),
        }
    }
}

/// Converts OpenMetrics to the classic format by rewriting the comment lines. In the classic format a family
/// has the same name as its samples, and there is no info type and no unit.
fn to_classic(open_metrics: &str) -> Result<String, fmt::Error> {
    let mut text = String::with_capacity(open_metrics.len());
    let mut help = "";
    for line in open_metrics.split_terminator('\n') {
        let Some(comment) = line.strip_prefix("# ") else {
            writeln!(text, "{line}")?;
            continue;
        };
        let mut words = comment.splitn(3, ' ');
        match (words.next(), words.next(), words.next()) {
            (Some("HELP"), _, Some(description)) => help = description,
            (Some("TYPE"), Some(name), Some(kind)) => {
                let (suffix, kind) = match kind {
                    "counter" => ("_total", kind),
                    "info" => ("_info", "gauge"),
                    // Pulsar's names end in `_count`, a suffix that Prometheus reserves for histograms in
                    // typed metrics.
                    "gauge" if name.ends_with("_count") => ("", "untyped"),
                    _ => ("", kind),
                };
                writeln!(text, "# HELP {name}{suffix} {help}\n# TYPE {name}{suffix} {kind}")?;
            }
            _ => {}
        }
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn openmetrics_is_served_only_on_request() {
        let prometheus =
            "application/openmetrics-text;version=1.0.0;q=0.5,text/plain;version=0.0.4;q=0.3,*/*;q=0.1";
        for (accept, format) in [
            ("", Format::Classic),
            ("*/*", Format::Classic),
            ("text/plain", Format::Classic),
            ("application/openmetrics-text; q=0", Format::Classic),
            ("text/plain, application/openmetrics-text;q=0.5", Format::Classic),
            ("Application/OpenMetrics-Text", Format::OpenMetrics),
            (prometheus, Format::OpenMetrics),
        ] {
            let headers = HeaderMap::from_iter([(header::ACCEPT, accept.parse().unwrap())]);
            assert_eq!(Format::negotiate(&headers), format, "{accept}");
        }
    }

    #[test]
    fn fuzz_accept() {
        weir_fuzz::fuzz(&["text/plain;q=0.3, application/openmetrics-text; q=1".into()], |bytes, _| {
            if let Ok(accept) = header::HeaderValue::from_bytes(bytes) {
                Format::negotiate(&HeaderMap::from_iter([(header::ACCEPT, accept)]));
            }
        });
    }
}
