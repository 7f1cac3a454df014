//! Decides whether a drain would take a service's last working servers. Pure.

use std::net::SocketAddr;

use super::health::Health;
use super::service::{ManagedServer, ManagedService};
use super::store::DrainMarks;

impl ManagedService {
    /// Why the selected servers should not be drained, in addition to those in `marks`, and what to do first.
    #[must_use]
    pub fn objection_to_drain(
        &self,
        is_selected: impl Fn(SocketAddr) -> bool,
        marks: &DrainMarks,
    ) -> Option<String> {
        let is_drained =
            |server: &ManagedServer| marks.get(&server.address).is_some_and(|mark| mark.drained);
        let is_usable = |server: &ManagedServer| is_working(server) && !is_drained(server);
        let (selected, others): (Vec<_>, Vec<_>) = self
            .servers
            .iter()
            .filter(|server| server.weight > 0)
            .partition(|server| is_selected(server.address));

        // A server that this director has not checked yet may be serving through a different director.
        let takes_capacity =
            selected.iter().any(|server| server.health != Health::Down && !is_drained(server));
        let remaining = others.iter().filter(|server| is_usable(server)).count();
        if !takes_capacity || remaining >= self.min_servers {
            return None;
        }

        let failed = others.iter().find(|server| !is_working(server)).map(|server| {
            format!("repair {}, which is not passing its checks, and undrain it", server.address)
        });
        let drained = others.iter().find(|server| is_drained(server));
        let remedy = drained
            .filter(|server| is_working(server))
            .map(|server| format!("undrain {}", server.address))
            .or(failed)
            .unwrap_or_else(|| "add a server".to_owned());
        Some(format!(
            "{} would have too few usable servers (min_servers = {}); first {remedy}",
            self.name, self.min_servers
        ))
    }
}

/// A server that has just been stopped still counts as up, but its last check has failed.
fn is_working(server: &ManagedServer) -> bool {
    server.health == Health::Up && server.reason.is_none()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lvs::ServiceName;

    /// Whether the drain of the first server is refused. A server is up (`U`), down (`D`), up with one failed check (`F`),
    /// not checked yet (`P`), or down with weight 0 (`0`). A lower-case letter means that it is drained.
    fn is_refused(states: &str, min_servers: usize) -> bool {
        let servers = (1..).zip(states.chars()).map(|(host, state)| ManagedServer {
            address: ([10, 0, 2, host], 80).into(),
            weight: (state != '0').into(),
            is_checked: true,
            health: match state {
                'U' | 'u' | 'F' => Health::Up,
                'P' => Health::Pending,
                _ => Health::Down,
            },
            passing_since: None,
            http_status: None,
            drained: state.is_lowercase(),
            reason: (!"UuP".contains(state)).then(|| "refused".into()),
        });
        let service = ManagedService {
            name: ServiceName::Mark(1),
            declared_as: ServiceName::Mark(1),
            health: Health::Up,
            min_servers,
            servers: servers.collect(),
            sorry_server: None,
        };

        let drained = service.servers.iter().filter(|server| server.drained);
        let mark = serde_json::from_str(r#"{"version":1,"drained":true}"#).unwrap();
        let marks = drained.map(|server| (server.address, mark)).collect();
        service
            .objection_to_drain(|address| address == service.servers[0].address, &marks)
            .is_some()
    }

    #[test]
    fn the_last_working_servers_are_not_drained_while_another_is_down() {
        for (states, min_servers) in
            [("UD", 1), ("Ud", 1), ("UF", 1), ("UuD", 1), ("UUD", 2), ("UDD", 2)]
        {
            assert!(is_refused(states, min_servers), "{states}");
        }
    }

    #[test]
    fn the_last_working_servers_are_not_drained_even_if_none_has_failed() {
        for (states, min_servers) in
            [("U", 1), ("Uu", 1), ("U0", 1), ("Pu", 1), ("UU", 2), ("UUu", 2)]
        {
            assert!(is_refused(states, min_servers), "{states}");
        }
    }

    #[test]
    fn every_other_drain_is_allowed() {
        for states in ["UU", "UUD", "UuU", "PU", "D", "DD", "uD", "uu", "dD"] {
            assert!(!is_refused(states, 1), "{states}");
        }
    }
}
