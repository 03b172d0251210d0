//! The status of a gateway. It answers during an outage, and says what it then lacks.

use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use futures_util::future::OptionFuture;
use tokio::time::{sleep, timeout};
use weir_model::routes::GetGateway;
use weir_model::{GatewayStatus, Notice};
use weir_pulsar_gateway::Gateway;

use super::attention::{self, Attention, AttentionKind};
use super::status::unready_reason;
use crate::Admin;
use crate::http::access::Access;
use crate::http::errors::{ApiError, ApiResult};
use crate::http::extractors::QueryParams;

/// Interval at which a gateway asks whether the cluster's admin API answers.
const ADMIN_PROBE_INTERVAL: Duration = Duration::from_secs(10);

/// Time that the status waits for the readiness, which may wait for a lister.
const READINESS_TIMEOUT: Duration = Duration::from_secs(3);

const KEEP_RUNNING: &str =
    "only a running gateway returns them to their group, so do not stop the last one yet";

pub(super) async fn report(_: QueryParams<GetGateway>, access: Access) -> ApiResult<Json<GatewayStatus>> {
    let admin = &access.admin;
    let (report, outage, retries, unready) = tokio::join!(
        OptionFuture::from(admin.backend().gateway().map(pulsar_status)),
        admin_outage(admin),
        waiting_retries(admin),
        unready(admin)
    );
    if report.is_none() && admin.shared_state.is_none() && admin.rocketmq_gateway.is_none() {
        return Err(ApiError::not_found(
            "this weir has neither gateway.pulsar-service-url nor gateway.state",
        ));
    }
    let mut report = report.unwrap_or_default();
    if !access.sees_configs {
        // An error can quote the message.
        report.subscriptions.iter_mut().for_each(|subscription| subscription.last_failure = None);
    }
    if let Some(state) = &admin.shared_state {
        report.instances = state.instances().await;
    }
    let (_, mut items) = attention::find(&access, |_| true).await?;
    for reason in report.subscriptions.iter_mut().filter_map(|subscription| subscription.paused.as_mut()) {
        let code = items.iter().find(|item| item.reason.starts_with(&**reason)).and_then(|item| item.code);
        access.screen_pause(code, reason);
    }
    items.retain(|item| outage.as_ref().is_none_or(|outage| outage.reason != item.reason));
    let unready =
        unready.filter(|item| report.cluster_error.as_ref().is_none_or(|error| !item.reason.contains(error)));
    for instance in &mut report.instances {
        instance.last_error.iter_mut().for_each(|error| access.screen(error));
        let name = Some(instance.name.clone());
        let own = items.extract_if(.., |item| item.instance == name);
        instance.attention = own.map(Notice::try_from).collect::<ApiResult<_>>()?;
    }
    let others = unready.into_iter().chain(outage).chain(retries).chain(items);
    report.attention = others.map(Notice::try_from).collect::<ApiResult<_>>()?;
    Ok(Json(report))
}

async fn pulsar_status(gateway: &Gateway) -> GatewayStatus {
    let (cluster_error, status) = tokio::join!(gateway.cluster_error(), gateway.status_with_advice());
    GatewayStatus { cluster_error, namespaces: gateway.indexed_namespaces(), ..status }
}

/// Returns why this instance is not ready, unless that is its error in the list of instances.
async fn unready(admin: &Admin) -> Option<Attention> {
    if admin.shared_state.as_ref().is_some_and(|state| state.unready_reason().is_some()) {
        return None;
    }
    let reason = match timeout(READINESS_TIMEOUT, unready_reason(admin)).await {
        Ok(reason) => format!("this instance is not ready: {}", reason?),
        Err(_elapsed) => {
            "whether this instance is ready is unknown, because the check is slow; ask /weir/v1/ready"
                .to_owned()
        }
    };
    Some(Attention::new(AttentionKind::Warning, reason))
}

/// Makes an outage of the cluster's admin API known to the log and the other instances, even if nobody asks this one.
pub(crate) fn watch_admin_api(admin: &Arc<Admin>) {
    if admin.backend().gateway().is_none() {
        return;
    }
    let (stop, admin) = (admin.stop.clone(), Arc::downgrade(admin));
    let watch = async move {
        loop {
            sleep(ADMIN_PROBE_INTERVAL).await;
            let Some(admin) = admin.upgrade() else { return };
            let _logged =
                weir_tasks::contain_async("the probe of the cluster's admin API", admin_outage(&admin)).await;
        }
    };
    tokio::spawn(weir_tasks::essential("weir-admin-probe", async move {
        stop.run_until_cancelled(watch).await;
    }));
}

async fn admin_outage(admin: &Admin) -> Option<Attention> {
    let reason = admin.backend().gateway()?.admin_outage().await.map(|error| {
        format!(
            "the cluster's admin API does not answer, so new consumers may have to wait, and the status lacks those that \
             a broker has stopped: {error}; check gateway.pulsar-admin-url and the brokers"
        )
    });
    admin.console.admin_outage.set(reason.clone());
    Some(Attention::new(AttentionKind::Warning, reason?))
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
