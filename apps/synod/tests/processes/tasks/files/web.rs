//! A web server on loopback that serves the files of a folder, well or badly.
//!
//! | path | response |
//! |---|---|
//! | `/plain/NAME`, `/chunked/NAME` | the file, or 404 |
//! | `/moved/NAME`, `/loop/NAME` | a redirect to `/chunked/NAME`, or to itself |
//! | `/flaky/NAME` | 503, then half of the file, then the file |
//! | `/held/NAME` | the head; the body once the file `release` exists |
//! | `/slow/NAME` | the file, at 50 bytes per second |

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use synod_io::sync::lock;
use synod_tls::{Stream, Tls};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use crate::cluster::until;

/// The path of each request, and `closed PATH` for each held response that its client gave up.
type Events = Arc<Mutex<Vec<String>>>;

pub(crate) struct Web {
    pub(crate) url: String,
    events: Events,
    _stop: oneshot::Sender<()>,
}

impl Web {
    /// Runs on a thread of its own, because the commands of a test block.
    pub(crate) fn start(folder: PathBuf, tls: Option<Tls>) -> Self {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        let scheme = if tls.is_some() { "https" } else { "http" };
        let url = format!("{scheme}://{}", listener.local_addr().unwrap());
        let (events, (stop, stopped)) = (Events::default(), oneshot::channel());
        let web = Self { url, events: events.clone(), _stop: stop };
        let serve = async move {
            let listener = TcpListener::from_std(listener).unwrap();
            tokio::spawn(synod_net::serve(listener, 64, move |socket| {
                let (folder, tls, events) = (folder.clone(), tls.clone(), events.clone());
                async move {
                    let stream = synod_tls::accept(tls.as_ref(), socket).await;
                    respond(stream.map_err(|_| io::ErrorKind::Other)?, &folder, &events).await
                }
            }));
            stopped.await.ok();
        };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        std::thread::spawn(move || runtime.block_on(serve));
        web
    }

    pub(crate) fn count(&self, event: &str) -> usize {
        lock(&self.events).iter().filter(|other| *other == event).count()
    }

    pub(crate) async fn until(&self, event: &str, count: usize) {
        until(event, async || (self.count(event) >= count).then_some(())).await;
    }
}

async fn respond(stream: Stream, folder: &Path, events: &Events) -> io::Result<()> {
    let (mut stream, mut request) = (BufReader::new(stream), String::new());
    while stream.read_line(&mut request).await? > 2 {}
    let path = request.split([' ', '?']).nth(1).unwrap_or_default();
    let (manner, name) = path.trim_start_matches('/').split_once('/').unwrap_or_default();
    let earlier = lock(events).iter().filter(|other| *other == path).count();
    lock(events).push(path.into());
    let Ok(mut body) = fs::read(folder.join(name)) else {
        return stream.write_all(b"HTTP/1.1 404 Not Found\r\ncontent-length: 0\r\n\r\n").await;
    };
    let length = format!("content-length: {}", body.len());
    let head = match (manner, earlier) {
        ("moved", _) => format!("302 Found\r\nlocation: ../chunked/{name}\r\n{length}"),
        ("loop", _) => format!("307 Again\r\nlocation: {path}\r\n{length}"),
        ("flaky", 0) => format!("503 Busy\r\n{length}"),
        ("chunked", _) => {
            let chunk =
                |part: &[u8]| [format!("{:x}\r\n", part.len()).as_bytes(), part, b"\r\n"].concat();
            body = body.chunks(5).chain([&[][..]]).flat_map(chunk).collect();
            "200 OK\r\ntransfer-encoding: chunked".into()
        }
        _ => format!("200 OK\r\n{length}"),
    };
    if (manner, earlier) == ("flaky", 1) {
        body.truncate(body.len() / 2);
    }
    stream.write_all(format!("HTTP/1.1 {head}\r\n\r\n").as_bytes()).await?;
    stream.flush().await?;
    while manner == "held" && !folder.join("release").exists() {
        if timeout(Duration::from_millis(20), stream.read_u8()).await.is_ok() {
            lock(events).push(format!("closed {path}"));
            return Ok(());
        }
    }
    while manner == "slow" && !body.is_empty() {
        stream.write_all(&[body.remove(0)]).await?;
        sleep(Duration::from_millis(20)).await;
    }
    stream.write_all(&body).await?;
    stream.shutdown().await
}
