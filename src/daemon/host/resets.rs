//! Records the client connections that vipward resets, and starts the tasks that clean up connections after a move.

use std::sync::Arc;

use tokio::sync::{Notify, watch};
use vipward_admin::journal::Record;
use vipward_config::Config;
use vipward_host::{Context, Reset, kernel};

use crate::daemon::admin::handler::AdminHandler;

pub(crate) fn spawn(
    context: &Context,
    config: watch::Receiver<Arc<Config>>,
    handler: Arc<AdminHandler>,
    elected: Arc<Notify>,
) {
    let me = context.me;
    context.spawn({
        let (config, handler) = (config.clone(), Arc::clone(&handler));
        async move { kernel::forget_closed_connections(me, config, || handler.status(), &elected).await }
    });
    context.spawn(async move {
        kernel::close_dead_sockets(me, config, || handler.status(), |it| record(&handler, it))
            .await;
    });
}

/// Writes the event `connections-reset`, unless there were no connections.
pub(crate) fn record(handler: &AdminHandler, reset: Reset) {
    if reset.connections == 0 {
        return;
    }

    let names = Arc::clone(&handler.names.borrow());
    let record = Record::new("connections-reset")
        .of_group(names.group(reset.group))
        .with("connections", reset.connections)
        .with("reason", reset.reason.as_str())
        .with("served_by", reset.served_by.map(|node| names.node(node)));
    handler.journals.record(record);
}
