//! Lets synchronous code wait for asynchronous code.

/// Runs `task` to completion on a new Tokio runtime.
pub(crate) fn block_on<T>(task: impl Future<Output = T>) -> anyhow::Result<T> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .map_err(|error| anyhow::anyhow!("cannot start a thread: {error}"))?;
    let done = runtime.block_on(task);
    runtime.shutdown_background();
    Ok(done)
}
