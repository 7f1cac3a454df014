//! Identifies the current boot of this machine or container.

use std::fs::read_to_string;
use std::sync::LazyLock;

/// The index of a process's start time among the fields that follow its name in `/proc/PID/stat`.
const START_TIME_FIELD: usize = 19;

static ID: LazyLock<Option<String>> = LazyLock::new(|| {
    let kernel = read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    Some(format!("{}/{}", kernel.trim(), init_start_time().unwrap_or_default()))
});

/// A container shares the kernel's boot ID, but its init process starts again. `None` if this process is that one.
fn init_start_time() -> Option<String> {
    let stat = read_to_string("/proc/1/stat").ok().filter(|_| std::process::id() != 1)?;
    let mut fields = stat.rsplit_once(')')?.1.split_ascii_whitespace();
    fields.nth(START_TIME_FIELD).map(str::to_owned)
}

/// A value that changes at every boot, or `None` if `/proc` hides it.
#[must_use]
pub fn id() -> Option<&'static str> {
    ID.as_deref()
}
