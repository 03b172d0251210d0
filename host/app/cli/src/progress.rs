//! Progress of long admin requests, on standard error.

use parking_lot::Mutex;
use weir_client::admin::model::RequestProgress;

use super::output;

/// Seconds after which a stage is shown again.
const REPEAT_SECONDS: u64 = 10;

/// Returns a handler for the server's reports. One that shows nothing still lifts the request's time limit.
pub(super) fn handler(is_shown: bool) -> impl Fn(&RequestProgress) + Send + Sync {
    let shown = Mutex::new(RequestProgress::default());
    move |report| {
        let mut shown = shown.lock();
        if is_shown
            && (report.stage != shown.stage || report.seconds.abs_diff(shown.seconds) >= REPEAT_SECONDS)
        {
            output::note(&format!("after {} s, the server is {}", report.seconds, report.stage));
            shown.clone_from(report);
        }
    }
}
