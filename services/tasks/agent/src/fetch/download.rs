//! Downloads files into the cache, in the agent's process: once for all tasks that wait for a file,
//! and only as long as one of them waits.

use std::collections::HashMap;
use std::fmt::Display;
use std::io;
use std::mem::take;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use http_body_util::BodyExt;
use hyper::StatusCode;
use hyper::body::Body;
use serde_json::json;
use synod_error::{ErrorMessage, bail};
use synod_io::size;
use synod_io::sync::lock;
use synod_io::task::spawn_blocking;
use synod_net::http::ErrorBody;
use synod_runtime::DiskReserve;
use synod_tasks_client::files::{DOWNLOAD_ROUTE, Hasher, Origin, Uri};
use synod_tasks_client::http::{Ask, Response, body};
use tempfile::TempPath;
use tokio::sync::OnceCell;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::cache::Cache;
use super::web;
use crate::uplink::KnownMasters;
use crate::{FileSettings, Placement};

/// Attempts at a file of a web server.
const WEB_ATTEMPTS: u32 = 4;
/// Attempts at a file of the cluster. Their pauses add up to 28 s, which covers an election.
const CLUSTER_ATTEMPTS: u32 = 11;
const FIRST_PAUSE: Duration = Duration::from_millis(250);
const MAX_PAUSE: Duration = Duration::from_secs(4);
/// Bytes that are collected for one write.
const BATCH_BYTES: usize = 1 << 20;
/// Bytes that must arrive within each stall timeout. With the size limit, this bounds a download's time.
const PROGRESS_BYTES: u64 = 64 << 10;

pub(super) struct Failure {
    why: String,
    /// Whether another attempt may succeed.
    is_transient: bool,
}

impl Failure {
    pub(super) fn transient(why: impl Display) -> Self {
        Self { why: why.to_string(), is_transient: true }
    }

    pub(super) fn permanent(why: impl Display) -> Self {
        Self { why: why.to_string(), is_transient: false }
    }
}

/// The result of a download, shared by the tasks that asked for it at the same time. The file exists
/// while one of them holds this.
pub(super) type Loan = Arc<Download>;
type Download = OnceCell<Result<TempPath, ErrorMessage>>;

pub(crate) struct Downloader {
    pub(crate) cache: Arc<Cache>,
    placement: Placement,
    ca: Option<PathBuf>,
    stall_timeout: Duration,
    /// The current loans, by the name of the cache's entry and the size limit.
    loans: Mutex<HashMap<(String, u64), Weak<Download>>>,
}

impl Downloader {
    pub(crate) fn new(
        placement: &Placement,
        settings: &FileSettings,
        reserve: DiskReserve,
    ) -> Self {
        Self {
            cache: Arc::new(Cache::open(&placement.home(), settings.cache_bytes, reserve)),
            placement: placement.clone(),
            ca: settings.ca.as_ref().map(|path| placement.dir.join(path)),
            stall_timeout: Duration::from_millis(settings.stall_ms),
            loans: Mutex::default(),
        }
    }

    /// Gets a file of at most `max_bytes`. If the call that downloads it is cancelled, the next one
    /// that waits starts again.
    pub(super) async fn get(&self, uri: &Uri, max_bytes: u64) -> Loan {
        let name = uri.is_cached.then(|| match (uri.sha256, &uri.origin) {
            (None, Origin::Web(url)) => {
                format!("url-{}", Hasher::digest(url.to_string().as_bytes()))
            }
            (sha256, _) => sha256.expect("a submitted file has a digest").to_string(),
        });
        let loan = name.clone().map_or_else(Loan::default, |name| self.share((name, max_bytes)));
        loan.get_or_init(|| self.find_or_download(uri, name, max_bytes)).await;
        loan
    }

    fn share(&self, key: (String, u64)) -> Loan {
        let mut loans = lock(&self.loans);
        loans.retain(|_, loan| loan.strong_count() > 0);
        let loan = loans.get(&key).and_then(Weak::upgrade).unwrap_or_default();
        loans.insert(key, Arc::downgrade(&loan));
        loan
    }

    async fn find_or_download(
        &self,
        uri: &Uri,
        name: Option<String>,
        max_bytes: u64,
    ) -> Result<TempPath, ErrorMessage> {
        let (cached, sha256) = (name.clone(), uri.sha256);
        if let Ok(Some(link)) =
            self.on_disk(move |cache| Ok(cached.and_then(|name| cache.lend(&name, sha256)))).await
        {
            return Ok(link);
        }
        let is_stored = matches!(uri.origin, Origin::Stored(_));
        let (mut attempts, mut pause) = (1, FIRST_PAUSE);
        loop {
            match self.download(uri, name.clone(), max_bytes).await {
                Ok(link) => return Ok(link),
                Err(Failure { why, is_transient: false }) => return Err(why.into()),
                Err(Failure { why, .. })
                    if attempts == if is_stored { CLUSTER_ATTEMPTS } else { WEB_ATTEMPTS } =>
                {
                    bail!("{why} ({attempts} attempts)");
                }
                Err(_) => sleep(pause).await,
            }
            (attempts, pause) = (attempts + 1, MAX_PAUSE.min(2 * pause));
        }
    }

    async fn download(
        &self,
        uri: &Uri,
        name: Option<String>,
        max_bytes: u64,
    ) -> Result<TempPath, Failure> {
        let response = timeout(self.stall_timeout, self.request(uri)).await;
        let mut body = response.map_err(|_| self.stalled(0))??.into_body();
        let mut partial = self.on_disk(Cache::begin).await?;
        let (mut batch, mut bytes) = (Vec::new(), 0_u64);
        let (mut deadline, mut recent_bytes) = (Instant::now() + self.stall_timeout, 0);
        loop {
            if bytes.saturating_add(body.size_hint().lower()) > max_bytes {
                return Err(Failure::permanent(exceeds(max_bytes)));
            }
            let frame = timeout_at(deadline, body.frame()).await;
            let frame = frame.map_err(|_| self.stalled(recent_bytes))?.transpose();
            let frame = frame.map_err(|_| Failure::transient("the download broke off"))?;
            if let Some(data) = frame.as_ref().and_then(|frame| frame.data_ref()) {
                bytes += data.len() as u64;
                recent_bytes += data.len() as u64;
                batch.extend_from_slice(data);
            }
            if frame.is_none() || batch.len() >= BATCH_BYTES {
                let batch = take(&mut batch);
                let append =
                    move |cache: &Cache| cache.append(&mut partial, &batch).map(|()| partial);
                let begin = Instant::now();
                partial = self.on_disk(append).await?;
                deadline += begin.elapsed();
            }
            if recent_bytes >= PROGRESS_BYTES {
                (deadline, recent_bytes) = (Instant::now() + self.stall_timeout, 0);
            }
            if frame.is_none() {
                let sha256 = uri.sha256;
                return self
                    .on_disk(move |cache| cache.finish(partial, name.as_deref(), sha256))
                    .await;
            }
        }
    }

    /// Returns a response with the status 200.
    async fn request(&self, uri: &Uri) -> Result<Response, Failure> {
        let response = match &uri.origin {
            Origin::Web(url) => {
                web::get(url.clone(), self.ca.as_deref(), uri.sha256.is_some()).await?
            }
            Origin::Stored(digest) => {
                let (mut masters, file) = (
                    KnownMasters::load(&self.placement).masters,
                    json!({ "sha256": digest.to_string() }),
                );
                masters.ask(DOWNLOAD_ROUTE, Ask::Post(&file)).await.map_err(Failure::transient)?
            }
            Origin::Local(_) => unreachable!("the route refuses local files"),
        };
        let status = response.status();
        if status == StatusCode::OK {
            return Ok(response);
        }
        let mut why = format!("the server answers {status}");
        if let Origin::Stored(_) = uri.origin
            && let Ok(text) = body(response).await
            && let Some(error) = ErrorBody::message(&text)
        {
            why = error;
        }
        let is_busy = matches!(status, StatusCode::REQUEST_TIMEOUT | StatusCode::TOO_MANY_REQUESTS);
        Err(Failure { why, is_transient: is_busy || status.is_server_error() })
    }

    fn stalled(&self, recent_bytes: u64) -> Failure {
        Failure::transient(match recent_bytes {
            0 => format!("the server sent nothing for {:?}", self.stall_timeout),
            bytes => format!("the server sent only {bytes} bytes in {:?}", self.stall_timeout),
        })
    }

    async fn on_disk<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Cache) -> io::Result<T> + Send + 'static,
    ) -> Result<T, Failure> {
        let cache = self.cache.clone();
        let done = spawn_blocking(move || work(&cache)).await.map_err(Failure::permanent)?;
        done.map_err(Failure::permanent)
    }
}

pub(super) fn exceeds(max_bytes: u64) -> String {
    format!("the files exceed the task's disk limit of {}", size::format(max_bytes))
}
