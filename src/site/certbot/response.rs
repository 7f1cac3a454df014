//! Answers a test's challenge as certbot would. The request would otherwise get a 404, which can count towards a ban, or
//! find certbot's port closed, after which nginx can refuse the CA's request too.

use std::fs::{self, File, Permissions};
use std::future::pending;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::{io, net};

use futures_util::future::join_all;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

use super::Authenticator;

pub(super) const CHALLENGE_PATH: &str = ".well-known/acme-challenge";
const EMPTY_PAGE: &[u8] = b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\nConnection: close\r\n\r\n";

/// An empty file in the webroot, or a server on certbot's port. Dropping it removes both.
#[derive(Default)]
pub(super) struct ChallengeResponse {
    /// The file, after the directories that it needed.
    created: Vec<PathBuf>,
    servers: Vec<TcpListener>,
}

impl ChallengeResponse {
    /// A redirect also shows without the response, so a failure to provide it is no error.
    pub(super) fn provide(authenticator: &Authenticator, token: &str) -> Self {
        let mut response = Self::default();
        match authenticator {
            Authenticator::Webroot(Some(webroot)) => _ = response.create_file(webroot, token),
            Authenticator::Standalone(port) => {
                // The IPv6 socket usually serves both families, and the second one then fails.
                let addresses: [IpAddr; 2] =
                    [Ipv6Addr::UNSPECIFIED.into(), Ipv4Addr::UNSPECIFIED.into()];
                response.servers.extend(addresses.into_iter().flat_map(|ip| listen(ip, *port)));
            }
            Authenticator::Webroot(None) | Authenticator::OtherHttp | Authenticator::NotHttp => {}
        }
        response
    }

    /// Answers until `request` has finished.
    pub(super) async fn during<T>(self, request: impl Future<Output = T>) -> T {
        let servers = async {
            join_all(self.servers.iter().map(serve)).await;
            pending().await
        };
        tokio::select! {
            result = request => result,
            never = servers => never,
        }
    }

    /// The web server must be able to read the file, whatever the umask is. Its user may own the webroot, so modes are
    /// never set through a symbolic link.
    fn create_file(&mut self, webroot: &Path, token: &str) -> io::Result<()> {
        let mut path = webroot.canonicalize()?;
        for name in Path::new(CHALLENGE_PATH) {
            path.push(name);
            if !path.exists() {
                fs::create_dir(&path)?;
                self.created.push(path.clone());
                let directory = vipward_sys::file::Links::Refuse.open(&path)?;
                directory.set_permissions(Permissions::from_mode(0o755))?;
            }
            path = path.canonicalize()?;
        }

        path.push(token);
        let file = File::create_new(&path)?;
        self.created.push(path);
        file.set_permissions(Permissions::from_mode(0o644))
    }
}

impl Drop for ChallengeResponse {
    fn drop(&mut self) {
        for path in self.created.iter().rev() {
            let _ = fs::remove_file(path).or_else(|_| fs::remove_dir(path));
        }
    }
}

fn listen(ip: IpAddr, port: u16) -> io::Result<TcpListener> {
    let listener = net::TcpListener::bind((ip, port))?;
    listener.set_nonblocking(true)?;
    TcpListener::from_std(listener)
}

async fn serve(listener: &TcpListener) {
    while let Ok((mut stream, _)) = listener.accept().await {
        // Closing a socket with an unread request would reset it.
        if stream.read(&mut [0; 8192]).await.is_ok() {
            let _ = stream.write_all(EMPTY_PAGE).await;
        }
    }
}
