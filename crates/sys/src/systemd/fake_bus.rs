//! A system bus for tests, on which a function plays systemd.

use std::path::Path;
use std::sync::Arc;

use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::broadcast;
use tokio::task::{JoinHandle, JoinSet};
use zbus::{Message, ObjectPath, Variant};

/// systemd's reaction to a request for a property, or to `ListJobs`.
#[derive(Clone, Copy)]
pub(super) enum Reply {
    Text(&'static str),
    /// The unit and the type of each job.
    Jobs(&'static [(&'static str, &'static str)]),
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
    serve_with_signals(path, broadcast::Sender::new(1), systemd)
}

/// Like [`serve`]. For each object path sent to `signals`, clients that have subscribed receive `PropertiesChanged`.
pub(super) fn serve_with_signals(
    path: &Path,
    signals: broadcast::Sender<String>,
    systemd: impl Fn(&str, &str) -> Reply + Send + Sync + 'static,
) -> JoinHandle<()> {
    let (listener, systemd) = (UnixListener::bind(path).unwrap(), Arc::new(systemd));
    tokio::spawn(async move {
        let mut connections = JoinSet::new();
        while let Ok((stream, _)) = listener.accept().await {
            let (systemd, signals) = (Arc::clone(&systemd), signals.subscribe());
            connections
                .spawn(async move { answer(BufReader::new(stream), signals, &*systemd).await });
        }
    })
}

async fn answer(
    mut stream: BufReader<UnixStream>,
    mut signals: broadcast::Receiver<String>,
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

    let mut subscribed = false;
    loop {
        tokio::select! {
            biased;
            Ok(object) = signals.recv(), if subscribed => {
                let signal = Message::signal(object, "org.freedesktop.DBus.Properties", "PropertiesChanged");
                stream.write_all(signal.build(&()).unwrap().data()).await?;
                continue;
            }
            ready = stream.fill_buf() => ready?,
        };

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
        } else if !["Get", "ListJobs"].contains(&header.member().unwrap().as_str()) {
            subscribed |= header.member().unwrap() == "Subscribe";
            Message::method_return(&header).build(&())
        } else {
            let (_, property): (String, String) = call.body().deserialize().unwrap_or_default();
            match systemd(header.path().unwrap(), &property) {
                Reply::Jobs(jobs) => {
                    let object = || ObjectPath::try_from("/").unwrap();
                    let rows = jobs
                        .iter()
                        .map(|(unit, kind)| (1u32, *unit, *kind, "running", object(), object()));
                    Message::method_return(&header).build(&rows.collect::<Vec<_>>())
                }
                Reply::Text(text) => Message::method_return(&header).build(&Variant::from(text)),
                Reply::Error(name, text) => Message::error(&header, name).build(&text),
                Reply::Garbage(bytes) => return stream.write_all(bytes).await,
                Reply::Silence => continue,
            }
        };
        stream.write_all(reply.unwrap().data()).await?;
    }
}
