//! `weir audit`: lists the audit log.

use std::time::{SystemTime, UNIX_EPOCH};

use clap::Args;
use weir_client::admin::routes::ListAuditRecords;

use super::global_options::GlobalOptions;
use super::output::{self, Format, Table, or_dash};

/// Hex digits of a digest that the table shows.
const SHOWN_DIGITS: usize = 12;

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  weir audit\n  weir audit --since 12h --role admin\n  \
                        weir audit --target demo.Late -o json")]
pub(super) struct Audit {
    /// Show changes within this duration, such as 12h, or since this date or time in UTC, such as 2026-01-31 or
    /// 2026-01-31T08:00:00Z.
    #[arg(long, value_name = "WHEN", default_value = "30d", value_parser = since)]
    since: SystemTime,
    /// Show only the newest N changes.
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u64).range(1..))]
    limit: u64,
    /// Show only changes to this class, binding, tenant, namespace or topic.
    #[arg(long)]
    target: Option<String>,
    /// Show only changes that this role made.
    #[arg(long)]
    role: Option<String>,
}

impl Audit {
    pub(super) async fn run(self, global: &GlobalOptions) -> anyhow::Result<()> {
        let (since, limit) = (Some(weir_model::timestamp(self.since)), self.limit.try_into().ok());
        let route = ListAuditRecords { since, limit, target: self.target, role: self.role };
        let records = global.admin()?.call(route).await?;
        if global.output == Format::Json {
            return output::json(&records);
        }
        let is_full = records.len() as u64 >= self.limit;
        let mut table = Table::new(&["time", "role", "source", "action", "target", "sha256", "detail"]);
        for record in records {
            let digest: String = record.sha256.unwrap_or_default().chars().take(SHOWN_DIGITS).collect();
            table.row([
                output::format_time(record.time),
                or_dash(&record.role.unwrap_or_default()),
                or_dash(&record.source),
                record.action,
                or_dash(&record.target),
                or_dash(&digest),
                or_dash(&record.detail.unwrap_or_default()),
            ]);
        }
        table.print();
        if is_full {
            output::note("there may be earlier changes; raise --limit to see them");
        }
        Ok(())
    }
}

pub(super) fn since(text: &str) -> Result<SystemTime, String> {
    if let Ok(age) = weir_units::duration::parse(text) {
        return Ok(SystemTime::now().checked_sub(age).map_or(UNIX_EPOCH, |time| time.max(UNIX_EPOCH)));
    }
    let time = [text, &format!("{text}T00:00:00Z")].map(humantime::parse_rfc3339_weak);
    time.into_iter().find_map(Result::ok).ok_or_else(|| {
        "expected a duration such as 12h, or a date or time in UTC such as 2026-01-31T08:00:00Z".to_owned()
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn since_is_a_duration_a_date_or_a_time() {
        let day = Duration::from_secs(24 * 3600);
        assert!((day..2 * day).contains(&since("1d").unwrap().elapsed().unwrap()));
        for (text, expected) in [
            ("1970-01-02", UNIX_EPOCH + day),
            ("1970-01-01T12:00:00Z", UNIX_EPOCH + day / 2),
            ("5000w", UNIX_EPOCH),
        ] {
            assert_eq!(since(text), Ok(expected), "{text}");
        }
        for text in ["", "yesterday", "12", "01/02/2026", "2026-01-31T08:00:00+02:00"] {
            assert!(since(text).is_err_and(|error| error.starts_with("expected a duration")), "{text}");
        }
    }
}
