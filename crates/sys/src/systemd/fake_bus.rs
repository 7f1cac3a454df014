//! A system bus for tests, on which a function plays systemd.

use std::path::Path;
use std::sync::Arc;

use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{UnixListener, UnixStream};
use tokio::task::{JoinHandle, JoinSet};
use zbus::{Message, Variant};

/// systemd's reaction to a request for a property.
#[derive(Clone, Copy)]
pub(super) enum Reply {
    Text(&'static str),
    /// A D-Bus error name and its text.
    Error(&'static str, &'static str),
    /// Bytes that are not a D-Bus message.
    Garbage(&'static [u8]),
    Silence,
}

/// Listens on `path` until the task is aborted. `systemd` gets the object's path and the property's name.
pub(super) fn serve(
    path: &Path,
    systemd: impl Fn(&str, &str) -> Reply + Send + Sync + 'static,
) -> JoinHandle<()> {
    let (listener, systemd) = (UnixListener::bind(path).unwrap(), Arc::new(systemd));
    tokio::spawn(async move {
        let mut connections = JoinSet::new();
        while let Ok((stream, _)) = listener.accept().await {
            let systemd = Arc::clone(&systemd);
            connections.spawn(async move { answer(BufReader::new(stream), &*systemd).await });
        }
    })
}

async fn answer(
    mut stream: BufReader<UnixStream>,
    systemd: &impl Fn(&str, &str) -> Reply,
) -> std::io::Result<()> {
    loop {
        let mut line = String::new();
        stream.read_line(&mut line).await?;
        match line.split_whitespace().next() {
            Some("\0AUTH") => stream.write_all(b"OK 0123456789abcdef0123456789abcdef\r\n").await?,
            Some("NEGOTIATE_UNIX_FD") => stream.write_all(b"AGREE_UNIX_FD\r\n").await?,
            _ => break,
        }
    }
    loop {
        let mut bytes = vec![0; 16];
        stream.read_exact(&mut bytes).await?;
        let number = |at: usize| u32::from_ne_bytes(bytes[at..at + 4].try_into().unwrap()) as usize;
        let length = 16 + number(12).next_multiple_of(8) + number(4);
        bytes.resize(length, 0);
        stream.read_exact(&mut bytes[16..]).await?;
        let call = Message::from_parts(bytes, &mut Vec::new()).unwrap();
        let header = call.header();
        let reply = if header.member().unwrap() == "Hello" {
            Message::method_return(&header).build(&":1.5")
        } else {
            let (_, property): (String, String) = call.body().deserialize().unwrap();
            match systemd(header.path().unwrap(), &property) {
                Reply::Text(text) => Message::method_return(&header).build(&Variant::from(text)),
                Reply::Error(name, text) => Message::error(&header, name).build(&text),
                Reply::Garbage(bytes) => return stream.write_all(bytes).await,
                Reply::Silence => continue,
            }
        };
        stream.write_all(reply.unwrap().data()).await?;
    }
}
