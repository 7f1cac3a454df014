//! The systemd drop-in that lets the daemon replace the compared files, for `repair = "pull"`.

use std::collections::BTreeSet;
use std::path::Path;

use vipward_config::{Config, Repair};
use vipward_core::NodeId;

pub(super) const PATH: &str = "/etc/systemd/system/vipward.service.d/pull.conf";
pub(super) const WARNING: &str = "`repair = \"pull\"` requires the drop-in pull.conf, which runs the daemon, \
    its checks and its hooks as root";
const EXAMPLE: &str = include_str!("../../../config/pull.conf");
const PATHS_KEY: &str = "ReadWritePaths=";

/// The drop-in for the node `me`, or for any load balancer if `me` is `None`. An operator's own drop-in is kept.
pub(super) fn missing(config: &Config, me: Option<NodeId>) -> Option<String> {
    let is_witness = me.and_then(|me| config.nodes.get(me.index())).is_some_and(|it| it.witness);
    let is_installed = me.is_some() && Path::new(PATH).exists();

    let is_needed = config.consistency.repair != Repair::Off && !is_witness && !is_installed;
    is_needed.then(|| render(&config.consistency.files))
}

fn render(patterns: &[String]) -> String {
    let directories: BTreeSet<&str> =
        patterns.iter().filter_map(|it| fixed_directory(it)).collect();
    let quote =
        |directory: &str| format!("\"-{}\"", directory.replace('"', "\\\"").replace('%', "%%"));
    let paths = directories.into_iter().map(quote).collect::<Vec<_>>().join(" ");

    let adapt = |line: &str| match line.starts_with(PATHS_KEY) {
        true => format!("{PATHS_KEY}{paths}\n"),
        false => format!("{line}\n"),
    };
    EXAMPLE.lines().map(adapt).collect()
}

/// The directory in which a repair stages the files of a pattern. Exclusions have none.
fn fixed_directory(pattern: &str) -> Option<&str> {
    let fixed = pattern.split(['*', '?', '[', '{', '\\']).next()?;
    let (directory, _) = fixed.rsplit_once('/')?;

    (directory.starts_with('/') && !directory.contains(char::is_control)).then_some(directory)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_directories_of_the_patterns_become_writable() {
        let patterns = [
            "/opt/nginx/**/*",
            "/opt/nginx/*.conf",
            "!/srv/keys/**",
            "/*/x",
            "/srv/100% \"a\"/list",
            "/srv/a\nUser=x/*",
        ];

        let text = render(&patterns.map(str::to_owned));

        let paths = r#"ReadWritePaths="-/opt/nginx" "-/srv/100%% \"a\"""#;
        assert!(text.lines().any(|line| line == paths), "{text}");
        assert!(text.contains("\nUser=root\n") && !text.contains("/etc/nginx"), "{text}");
    }
}
