//! Identifies the client of a connection. On the admin socket, this is the user who issues a command.

use std::time::Duration;

use tokio::net::unix::UCred;
use tokio::time::timeout;
use vipward_sys::accounts::Accounts;

/// How long to wait for the user name lookup before falling back to the numeric UID.
const LOOKUP_TIMEOUT: Duration = Duration::from_millis(200);
/// The `loginuid` of a process outside any login session.
const UNSET_LOGIN_UID: u32 = u32::MAX;

/// The client of a connection.
#[derive(Clone, Copy, Debug)]
pub(super) enum Caller {
    /// A process, connected to the admin socket.
    Process(Option<UCred>),
    /// A client on the network.
    Machine {
        /// Whether the client is on this machine.
        near: bool,
    },
}

impl Caller {
    /// Whether the caller is root, which is required for injecting faults.
    pub(super) fn is_root(self) -> bool {
        matches!(self, Self::Process(Some(credentials)) if credentials.uid() == 0)
    }

    /// Whether the caller is root or the daemon's own user, who can both read the cluster key.
    pub(super) fn is_root_or_daemon(self) -> bool {
        let own = rustix::process::geteuid().as_raw();
        self.is_root()
            || matches!(self, Self::Process(Some(credentials)) if credentials.uid() == own)
    }

    /// The caller's user name, preceded by the login user if that is different: "alice as root".
    pub(super) async fn name(self) -> String {
        let Self::Process(Some(credentials)) = self else { return "unknown".into() };
        let (uid, pid) = (credentials.uid(), credentials.pid());
        let asked = async {
            let users = tokio::task::spawn_blocking(Accounts::read).await.unwrap_or_default();
            let login = match pid {
                Some(pid) => tokio::fs::read_to_string(format!("/proc/{pid}/loginuid")).await.ok(),
                None => None,
            };
            let login = login.and_then(|text| text.trim().parse().ok());
            named(&users, uid, login)
        };
        timeout(LOOKUP_TIMEOUT, asked)
            .await
            .unwrap_or_else(|_| named(&Accounts::default(), uid, None))
    }
}

fn named(users: &Accounts, uid: u32, login: Option<u32>) -> String {
    let name = |uid: u32| users.user_name(uid).map_or_else(|| format!("uid {uid}"), str::to_owned);
    match login.filter(|login| *login != uid && *login != UNSET_LOGIN_UID) {
        Some(login) => format!("{} as {}", name(login), name(uid)),
        None => name(uid),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_caller_is_identified_by_user_and_login_user() {
        let users =
            "root:x:0:0:root:/root:/bin/bash\nalice:x:1000:1000::/home/alice:/bin/sh\nbroken\n";
        let users = &Accounts::parse(users, "");
        assert_eq!(named(users, 1000, None), "alice");
        assert_eq!(named(users, 0, Some(1000)), "alice as root");
        assert_eq!(named(users, 0, Some(UNSET_LOGIN_UID)), "root");
        assert_eq!(named(users, 0, Some(0)), "root");
        assert_eq!(named(users, 77, Some(1000)), "alice as uid 77");
    }
}
