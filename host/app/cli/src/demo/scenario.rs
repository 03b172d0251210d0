//! The demo's topics, extensions, lookup table and bindings: a small online shop.

use serde_json::json;
use weir_client::Admin;
use weir_client::admin::Upload;
use weir_client::admin::routes::{PutTable, SetBinding, SetLister, UploadExtension};
use weir_model::ManifestLister;
use weir_types::TopicName;

use super::fraud_check::{self, CLASS};
use super::traffic::CUSTOMERS;

pub(super) const TABLE: &str = "opted-out";

const LISTER: &str = "demo.TeamTopics";

/// The name, the partitions, and the properties `team` and `tier`.
const TOPICS: &[(&str, Option<u32>, &str, &str)] = &[
    ("orders", None, "checkout", "critical"),
    ("payments", None, "finance", "critical"),
    ("shipments", Some(3), "logistics", "standard"),
    ("carts", None, "checkout", "standard"),
    ("inventory", None, "logistics", "critical"),
    ("invoices", None, "finance", "standard"),
    ("refunds", None, "finance", "standard"),
];

pub(super) async fn create(admin: &Admin) -> anyhow::Result<()> {
    for (name, partitions, team, tier) in TOPICS.iter().copied() {
        let properties =
            [("team", team), ("tier", tier)].map(|(key, value)| (key.to_owned(), value.to_owned()));
        admin.create_topic(TopicName::new(name)?.as_str(), partitions, &properties.into()).await?;
    }

    // One version to roll back to, one on trial, and a candidate that flags more payments.
    let config = json!({ "min-risk": 80, "min-amount": 20, "log-matches": true });
    let register = |component, config, shadow| {
        admin.register(
            UploadExtension { shadow, ..Default::default() },
            Upload { component, signature: None, config },
        )
    };
    register(fraud_check::build(CLASS, "1.0.0", i64::MAX)?, Some(config), false).await?;
    register(fraud_check::build(CLASS, "1.1.0", 950)?, None, false).await?;
    register(fraud_check::build(CLASS, "1.2.0", 800)?, None, true).await?;

    register(wat::parse_str(include_str!("team_topics.wat"))?.into(), None, false).await?;
    admin.call_with(SetLister::default(), &ManifestLister { class: LISTER.into(), config: None }).await?;

    let table = PutTable { table: TABLE.into(), key: Some("customer".into()), ..Default::default() };
    admin.put_table(table, opt_outs().into()).await?;

    let filter = |class, expression| json!({ "class": class, "config": { "expression": expression } });
    let has_consented = format!("!(payload.customer.id in table('{TABLE}'))");
    let express = json!([
        filter("weir.Sql92", "region IN ('eu', 'uk')"),
        filter("weir.Cel", "payload.total >= 100"),
        filter("weir.Cel", "payload.customer.tier != 'basic'"),
    ]);
    for (topic, subscription, filters) in [
        ("orders", "express-europe", express),
        ("orders", "marketing", json!([filter("weir.Cel", &has_consented)])),
        ("orders", "warehouse-us", json!([filter("weir.Cel", "properties.region == 'us'")])),
        ("payments", "fraud-review", json!([filter("weir.Sql92", "method <> 'voucher'"), CLASS])),
        ("shipments", "notifications", json!([filter("weir.Cel", "payload.status != 'in-transit'")])),
    ] {
        let binding = json!({ "topic": topic, "subscription": subscription, "filters": filters });
        admin.call_with(SetBinding::default(), &serde_json::from_value(binding)?).await?;
    }
    let redaction = json!({ "class": "weir.Redact", "config": { "fields": [{ "path": "card", "action": "keep-last", "count": 4 }] } });
    let binding = json!({ "topic": "payments", "required": "cards", "filters": [redaction] });
    admin.call_with(SetBinding::default(), &serde_json::from_value(binding)?).await?;
    Ok(())
}

/// Returns the table of the customers who want no marketing, as CSV. It has every fourth customer.
fn opt_outs() -> String {
    let row = |customer| format!("{customer},2026-{:02}-{:02}\n", 1 + customer % 11, 1 + customer % 27);
    let rows = Vec::from_iter((0..CUSTOMERS).step_by(4).map(row));
    format!("customer,since\n{}", rows.concat())
}
