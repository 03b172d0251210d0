//! The status of a gateway. It answers during an outage, and says what it then lacks.

use axum::Json;
use serde_json::json;
use weir_model::GatewayReport;

use super::attention::{self, Attention, AttentionKind};
use crate::Admin;
use crate::http::access::Access;
use crate::http::errors::{ApiError, ApiResult};

const KEEP_RUNNING: &str =
    "only a running gateway returns them to their group, so do not stop the last one yet";

pub(crate) async fn report(access: Access) -> ApiResult<Json<GatewayReport>> {
    let admin = &access.admin;
    let (report, outage, retries) =
        tokio::join!(admin.backend().gateway_status(), admin_outage(admin), waiting_retries(admin));
    if report.is_none() && admin.shared_state.is_none() && admin.rocketmq_gateway.is_none() {
        return Err(ApiError::not_found(
            "this weir has neither gateway.pulsar-service-url nor gateway.state",
        ));
    }
    let mut report = report.unwrap_or_default();
    if let Some(state) = &admin.shared_state {
        report.status.instances = state.instances().await;
    }
    let (_, mut items) = attention::find(&access, |_| true).await?;
    for instance in &mut report.status.instances {
        let name = Some(instance.name.clone());
        instance.set_attention(
            items.extract_if(.., |item| item.instance == name).map(|item| json!(item)).collect(),
        );
    }
    let others = Vec::from_iter(outage.into_iter().chain(retries).chain(items));
    report.attention = serde_json::from_value(json!(others)).map_err(ApiError::internal)?;
    Ok(Json(report))
}

async fn admin_outage(admin: &Admin) -> Option<Attention> {
    let error = admin.backend().gateway()?.admin_outage().await?;
    let reason = format!(
        "the cluster's admin API does not answer, so this status lacks the consumers that a broker has stopped: \
         {error}; check gateway.pulsar-admin-url and the brokers"
    );
    Some(Attention::new(AttentionKind::Warning, reason))
}

async fn waiting_retries(admin: &Admin) -> Vec<Attention> {
    let Some(gateway) = &admin.rocketmq_gateway else { return Vec::new() };
    let waiting = gateway.waiting_retries().await;
    let mut items = Vec::new();
    for (group, (count, last)) in waiting.delayed {
        let state = match count {
            0 => "messages are being retried".to_owned(),
            _ => format!(
                "messages wait for a retry (about {count}, the last until {})",
                humantime::format_rfc3339_seconds(last)
            ),
        };
        let item = Attention::new(AttentionKind::WaitingRetries, format!("{state}; {KEEP_RUNNING}"));
        items.push(Attention { group: Some(group), ..item });
    }
    if waiting.due > 0 {
        let reason = format!("RocketMQ messages are due for a retry (up to {}); {KEEP_RUNNING}", waiting.due);
        items.push(Attention::new(AttentionKind::WaitingRetries, reason));
    }
    for error in waiting.errors {
        let reason = format!("cannot count all RocketMQ messages that wait for a retry: {error}");
        items.push(Attention::new(AttentionKind::Warning, reason));
    }
    items
}
