//! How the files of a load balancer in a container are tested and loaded.

use std::path::PathBuf;

use vipward_discovery::{Balancer, Container, Engine, Proxy};
use vipward_manifest::{LoadedBy, Patterns, is_template};
use vipward_sys::file::Links;
use vipward_sys::quoting::toml_string;
use vipward_sys::quoting::{shell_line, shell_word};
use vipward_sys::terminal::printable;

use super::engine::Inspection;

/// Prints one variable on each line, and needs no quotes in a shell.
const ENVIRONMENT_FORMAT: &str = "{{range.Config.Env}}{{.}}{{println}}{{end}}";

const UNCOMPARED_DEFINITION: &str = "the container's definition is not compared, including its Compose file, environment, image \
    and published ports; change these on every load balancer";
const UNROTATED_LOG: &str = "Docker does not rotate logs by default, so the checks' requests can fill the disk; recreate the \
    container with `--log-opt max-size=10m`, or with `logging: {options: {max-size: 10m}}` in Compose";

/// Whether `sync` may rely on a reload after it has replaced `files`. It does not if their use is unknown.
pub(crate) fn can_reload(balancer: &Balancer, files: &[PathBuf]) -> bool {
    balancer
        .container
        .as_ref()
        .is_none_or(|container| balancer.files.main.is_some() && !needs_restart(container, files))
}

fn needs_restart(container: &Container, files: &[PathBuf]) -> bool {
    files.iter().any(|file| LoadedBy::of_replacement(&container.mounts, file) == LoadedBy::Restart)
}

fn has_templates(container: &Container, files: &[PathBuf]) -> bool {
    files.iter().any(|file| is_template(&container.mounts, file))
}

fn existing(compared: &Patterns) -> Vec<PathBuf> {
    compared.clone().with_links(Links::Refuse).existing_paths().collect()
}

/// The warning for a container whose load balancer reads none of the compared files, for example because its command
/// renders them at the start. vipward would take a reload for loading them. Blocks.
pub(crate) fn unread_files_warning(balancer: &Balancer, compared: &Patterns) -> Option<String> {
    let container = balancer.container.as_ref().filter(|_| balancer.files.main.is_none())?;
    let files = existing(compared);

    (!files.is_empty() && !has_templates(container, &files)).then(|| {
        format!(
            "{} reads none of the compared files, so a reload loads no change to them; restart its container after each \
             change. vipward verifies that only if you name the files *.template, or mount them as a directory that is \
             named templates",
            balancer.name
        )
    })
}

/// What an operator must know about the container when the cluster is created. Blocks.
pub(crate) fn setup_warnings(balancer: &Balancer, compared: &Patterns) -> Vec<String> {
    let Some(container) = &balancer.container else { return Vec::new() };
    let is_docker = container.engine.as_ref().is_some_and(|engine| engine.program == "docker");

    let mut warnings = vec![UNCOMPARED_DEFINITION.to_owned()];
    if is_docker && !Inspection::of(container).has_bounded_log() {
        warnings.push(UNROTATED_LOG.to_owned());
    }
    if !compared.roots().is_empty() && sync_summary(balancer, compared).is_none() {
        warnings.extend(sync_advice(balancer, compared));
    }
    warnings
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
    let reloads = || balancer.reloads_on_signal && can_reload(balancer, &existing(compared));
    let test = shell_line(&test_command(balancer).filter(|_| reloads())?);
    let signal = if balancer.proxy == Proxy::Nginx { "SIGHUP" } else { "SIGUSR2" };
    Some(format!("sync: tests with `{test}`, and reloads with {signal}"))
}

/// The keys that `sync` requires if it cannot derive its commands. Blocks.
pub(crate) fn sync_advice(balancer: &Balancer, compared: &Patterns) -> Option<String> {
    let container = balancer.container.as_ref()?;
    let files = existing(compared);
    let reason = match needs_restart(container, &files) {
        true => "only a restart of the container loads a template or a single mounted file",
        false => "vipward cannot derive the commands that test and reload this container",
    };

    let inspection = Inspection::of(container);
    let (name, condition) = match inspection.name() {
        Some(name) => (name, "and give the container the same name there"),
        None => ("NAME", "with the container's name"),
    };

    let test = test_in_copy(balancer, container, name, has_templates(container, &files));
    let restart = match balancer.unit() {
        Some(unit) => format!("systemctl restart {}", shell_word(&unit)),
        None => format!("{} restart {name}", engine_program(container)),
    };
    Some(format!(
        "{reason}. To use `vipward sync`, add these keys to [consistency] on every node, {condition}:\n  \
         pull_test = {}\n  pull_reload = {}",
        toml_string(&printable(&test)),
        toml_string(&printable(&restart))
    ))
}

/// The command that tests the files in a new container, with the image, environment, network and mounts that the running
/// one has at that time. The image's entry point runs only if it must render templates.
fn test_in_copy(balancer: &Balancer, container: &Container, name: &str, renders: bool) -> String {
    let (engine, program) = (engine_program(container), shell_word(&container.program));
    let image = format!("$({engine} container inspect -f {{{{.Image}}}} {name})");
    let start = if renders {
        format!("{image} {program}")
    } else {
        format!("--entrypoint {program} {image}")
    };

    // This usual option has no effect on a test, and would require nested quotes.
    let mut arguments = balancer.test_arguments.clone();
    arguments.retain(|argument| argument != "-gdaemon off;");

    let user = if container.is_rootless {
        String::new()
    } else {
        format!(" --user {}:{}", balancer.uid, balancer.gid)
    };
    let script = format!(
        "{engine} container inspect -f {ENVIRONMENT_FORMAT} {name} | {engine} run --rm --env-file /dev/stdin{user} \
         --network container:{name} --volumes-from {name} {start} {}",
        shell_line(&arguments)
    );
    format!("sh -c {}", shell_word(&script))
}

fn engine_program(container: &Container) -> &'static str {
    container.engine.as_ref().map_or("docker", |engine| engine.program)
}
