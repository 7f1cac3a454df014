//! Tests against the real kernel, in a network namespace.

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};

use vipward_test_support::fuzz::fuzz_parser;
use vipward_test_support::namespace::{ip, isolated};

use super::*;

/// Waits until the only connection to port 80 has this many unread bytes.
fn server_end(sockets: &mut SockDiag, unread: u32) -> Connection {
    for _ in 0..1000 {
        let found = sockets.connections(|it| it.local.port() == 80 && it.unread == unread);
        if let Some(connection) = found.unwrap().pop() {
            return connection;
        }
        std::thread::sleep(Duration::from_millis(10));
    }
    panic!("no connection has {unread} unread bytes");
}

#[test]
fn known_listeners_are_read_again_until_one_is_replaced() {
    isolated(None, async {
        ip("link set lo up");
        let mut sockets = SockDiag::open().unwrap();
        let addresses =
            ["0.0.0.0:80", "[::]:81", "127.0.0.1:82", "[::1]:83", "[::ffff:127.0.0.1]:84"];
        let mut listeners = Vec::from(addresses.map(|address| TcpListener::bind(address).unwrap()));
        let mut known = sockets.listeners().unwrap();
        known.sort_by_key(|listener| listener.local.port());

        let _clients = ["127.0.0.1:81", "[::1]:83"].map(|to| TcpStream::connect(to).unwrap());
        let again = sockets.reread(&known).unwrap().unwrap();
        assert_eq!(again.iter().map(|it| it.queued).collect::<Vec<_>>(), [0, 1, 0, 1, 0]);

        drop(listeners.remove(0));
        assert!(sockets.reread(&known).unwrap().is_none());
        listeners.push(TcpListener::bind(addresses[0]).unwrap());
        assert!(sockets.reread(&known).unwrap().is_none());
        assert_eq!(sockets.listeners().unwrap().len(), 5, "no reply may remain unread");
    });
}

#[test]
fn a_connection_is_listed_from_the_accept_queue_until_it_is_destroyed() {
    isolated(None, async {
        ip("link set lo up");
        let mut sockets = SockDiag::open().unwrap();

        for (bound, target) in [("0.0.0.0", "127.0.0.1"), ("::", "127.0.0.1"), ("::", "::1")] {
            let listener = TcpListener::bind((bound, 80)).unwrap();
            let mut client = TcpStream::connect((target, 80)).unwrap();
            client.write_all(b"request").unwrap();
            let queued = server_end(&mut sockets, 7);
            assert_eq!((queued.has_owner, queued.remote), (false, client.local_addr().unwrap()));
            assert_eq!(sockets.listeners().unwrap()[0].queued, 1);
            assert_eq!(sockets.unaccepted().unwrap(), [(80, [queued.cookie].into())].into());

            let (mut server, _) = listener.accept().unwrap();
            server.read_exact(&mut [0; 3]).unwrap();
            let accepted = server_end(&mut sockets, 4);
            assert_eq!((accepted.has_owner, accepted.cookie), (true, queued.cookie));
            assert_eq!((queued.read, accepted.read, accepted.written), (0, 3, 0));
            assert_eq!(sockets.listeners().unwrap()[0].queued, 0);
            assert!(sockets.unaccepted().unwrap().is_empty());

            // The second request finds only the listener, which must survive.
            assert_eq!(sockets.destroy([&accepted, &accepted]).unwrap(), 1);
            assert_eq!(client.read(&mut [0]).unwrap_err().kind(), ErrorKind::ConnectionReset);
            assert_eq!(server.write(b"x").unwrap_err().kind(), ErrorKind::ConnectionAborted);
            assert_eq!(sockets.listeners().unwrap().len(), 1);
        }
    });
}

#[test]
fn support_can_be_tested_without_privileges() {
    isolated(Some("-net_admin"), async { SockDiag::open().unwrap().check_support().unwrap() });
}

#[test]
fn fuzz_sock_diag_replies() {
    let mut sample = vec![1; 252];
    sample[..4].copy_from_slice(&252_u32.to_ne_bytes());
    sample[88..92].copy_from_slice([164, 2].map(u16::to_ne_bytes).as_flattened());
    assert!(message::connection(&sample[16..]).is_some());

    fuzz_parser(&[sample], |datagram| {
        for reply in message::replies(datagram) {
            if let Reply::Socket(socket) = reply {
                let is_decoded =
                    message::ownerless(socket).is_some() | message::connection(socket).is_some();
                assert!(!is_decoded || message::listener(socket).is_some());
            }
        }
    });
}
