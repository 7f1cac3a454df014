//! How the files of a load balancer in a container are tested and loaded.

use vipward_discovery::{Balancer, Engine, Proxy};
use vipward_manifest::{Patterns, printable, toml_string};
use vipward_sys::quoting::{shell_line, shell_word};

/// Whether a reload cannot load a replaced file. A container keeps the old version of a single mounted file, and
/// processes templates only when it starts.
pub(crate) fn needs_restart(balancer: &Balancer, compared: &Patterns) -> bool {
    balancer.container.as_ref().is_some_and(|container| {
        balancer.files.main.is_none()
            || container
                .volumes()
                .any(|mount| !mount.source.is_dir() && compared.matches(&mount.source))
    })
}

/// The command with which root tests the files inside the running container, as the load balancer's user.
pub(crate) fn test_command(balancer: &Balancer) -> Option<Vec<String>> {
    let container = balancer.container.as_ref().filter(|container| !container.is_rootless)?;
    let Engine { program, id } = container.engine.as_ref()?;

    let user = format!("--user={}:{}", balancer.uid, balancer.gid);
    let start = [*program, "exec", &user, id, &container.program].map(str::to_owned);
    Some([&start[..], &balancer.test_arguments].concat())
}

/// Describes the commands that `sync` derives automatically.
pub(crate) fn sync_summary(balancer: &Balancer, compared: &Patterns) -> Option<String> {
    let can_reload = balancer.reloads_on_signal && !needs_restart(balancer, compared);
    let test = shell_line(&test_command(balancer).filter(|_| can_reload)?);
    let signal = if balancer.proxy == Proxy::Nginx { "SIGHUP" } else { "SIGUSR2" };
    Some(format!("sync: tests with `{test}`, and reloads with {signal}"))
}

/// The keys that `sync` requires, if it cannot derive its commands.
pub(crate) fn sync_advice(balancer: &Balancer, compared: &Patterns) -> Option<String> {
    let container =
        balancer.container.as_ref().filter(|_| sync_summary(balancer, compared).is_none())?;
    let reason = match needs_restart(balancer, compared) {
        true => {
            "only a restart loads a replaced file, unless the container mounts the whole configuration directory"
        }
        false => "vipward cannot derive the commands that test and reload this container",
    };

    let engine = container.engine.as_ref().map_or("docker", |engine| engine.program);
    let test = printable(&format!(
        "{engine} run --rm --network host --volumes-from NAME IMAGE {} {}",
        shell_word(&container.program),
        shell_line(&balancer.test_arguments)
    ));
    Some(format!(
        "{reason}. To use `vipward sync`, add these keys to [consistency] on every node, with the container's name and \
         image; if systemd runs the container, restart its unit instead:\n  pull_test = {}\n  \
         pull_reload = \"{engine} restart NAME\"",
        toml_string(&test)
    ))
}
