//! The tasks of a subscription, and what follows if one of them panics.
//!
//! The panic may have left the dispatch state half changed, so that continuing could skip a message. The subscription
//! therefore stops without writing its cursor, until its topic is loaded again from the store.

use std::sync::Arc;

use weir_tasks::contain_async;
use weir_text::ShellCommand;

use super::{Subscription, cursor, dispatch};

impl Subscription {
    /// Starts the dispatcher and, for a durable subscription, the cursor writer.
    pub(super) fn spawn_tasks(self: &Arc<Self>) {
        let tasks = &self.topic.context.tasks;
        let this = Arc::clone(self);
        tasks.spawn(async move {
            if contain_async("a subscription's dispatcher", dispatch::dispatch(Arc::clone(&this)))
                .await
                .is_err()
            {
                this.fail();
            }
        });
        if self.durable {
            let this = Arc::clone(self);
            tasks.spawn(async move {
                if contain_async("a subscription's cursor writer", cursor::run_writer(Arc::clone(&this)))
                    .await
                    .is_err()
                {
                    this.fail();
                }
                cursor::mark_ended(&this);
            });
        }
    }

    /// Closes the consumers, and refuses new ones with the reason.
    fn fail(&self) {
        let unload = ShellCommand::new("pulsar-admin topics unload").arg(&self.topic.name);
        let reason = format!(
            "an internal error has stopped the subscription, and its backlog is kept; restart weir, or run `{unload}`"
        );
        tracing::error!(topic = %self.topic.name, subscription = self.name, "{reason}");
        self.state.lock().pause.fail(reason);
        self.stop();
    }
}
