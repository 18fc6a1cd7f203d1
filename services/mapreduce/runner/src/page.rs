//! The status page of a running job: progress, workers and failures. Served on loopback only, to the
//! job's own user and root, and to a browser that has [the link](http::link).

use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex};

use synod_io::html::Escaped;
use synod_io::sync::lock;
use synod_net::http::{self, BackgroundServer, RequestHead, StatusCode, header};

use crate::Job;
use crate::status::{Phase, Status, duration, size};

const TEXT: &str = "text/plain; charset=utf-8";
const HTML: &str = "text/html; charset=utf-8";
const JSON: &str = "application/json; charset=utf-8";

/// The status page's HTTP server, which runs until it is dropped.
pub(crate) struct Page {
    server: BackgroundServer,
    status: Arc<Mutex<Status>>,
}

impl Page {
    /// Serves the page of a job on a free port. Returns `None` if that fails; the job still runs.
    pub(crate) fn open(job: &Job) -> Option<Self> {
        let status = Arc::new(Mutex::new(Status::default()));
        let (shared, job) = (status.clone(), job.clone());
        let server = BackgroundServer::start((Ipv4Addr::LOCALHOST, 0).into(), move |request| {
            let status = lock(&shared).clone();
            respond(&job, &status, request)
        });
        Some(Self { server: server.ok()?, status })
    }

    pub(crate) fn url(&self) -> String {
        format!("http://{}", self.server.address())
    }

    pub(crate) fn offer_link(&self) -> String {
        http::link::offer(&format!("{}/", self.url()), &http::link::token())
    }

    pub(crate) fn show(&self, status: &Status) {
        lock(&self.status).clone_from(status);
    }
}

fn respond(job: &Job, status: &Status, request: &RequestHead) -> http::Page {
    // Check the host name, so that a foreign page cannot read this one by DNS rebinding.
    let is_local = request.headers.get(header::HOST).is_none_or(|host| {
        let host = host.to_str().unwrap_or_default();
        matches!(host.rsplit_once(':').map_or(host, |(name, _)| name), "127.0.0.1" | "localhost")
    });
    let (status, content_type, body) = match request.uri.path() {
        _ if !is_local => (StatusCode::FORBIDDEN, TEXT, "use the address 127.0.0.1".to_owned()),
        "/" => (StatusCode::OK, HTML, page(status)),
        "/status.json" => (StatusCode::OK, JSON, serde_json::to_string(status).unwrap_or_default()),
        path => match path.strip_prefix("/task/").map(|task| job.logs(Some(task))) {
            Some(Ok(logs)) if !logs.is_empty() => {
                let sections = logs
                    .iter()
                    .map(|(name, text)| format!("== {name}\n{}\n", String::from_utf8_lossy(text)));
                (StatusCode::OK, TEXT, sections.collect())
            }
            Some(_) => (StatusCode::NOT_FOUND, TEXT, "this task printed nothing".to_owned()),
            None => (StatusCode::NOT_FOUND, TEXT, "there is no such page".to_owned()),
        },
    };
    http::Page { status, content_type, body }
}

fn page(status: &Status) -> String {
    let bar = |name: &str, phase: &Phase| {
        format!(
            "<tr><th>{name}<td><progress max=100 value={0}></progress> {0} %<td>{1} of {2} tasks<td>{3}",
            phase.percent(),
            phase.done,
            phase.tasks,
            size(phase.bytes)
        )
    };
    let workers = status.workers.iter().map(|worker| {
        let attempt = worker.attempt.as_deref().unwrap_or("");
        let slow = if worker.is_slow { "<b>slow; has a backup attempt</b>" } else { "" };
        format!(
            "<tr><td>{}<td>{}<td><a href=\"task/{attempt}\">{attempt}</a><td>{} %<td>{}<td>{slow}",
            worker.number,
            worker.pid,
            worker.percent,
            duration(worker.elapsed_ms)
        )
    });
    let failures = status.failures.iter().rev().take(50).map(|failed| {
        let (attempt, why) = (&failed.attempt, Escaped(&failed.why));
        format!("<tr><td><a href=\"task/{attempt}\">{attempt}</a><td><pre>{why}</pre>")
    });
    let counters = status.counters.iter();
    let counters = counters.map(|(name, count)| format!("<tr><td>{}<td>{count}", Escaped(name)));
    let left = status.left_ms.map_or(String::new(), |left| format!(", {} left", duration(left)));
    let table = |title: &str, head: &str, rows: Vec<String>| match rows.is_empty() {
        true => String::new(),
        false => format!("<h2>{title}</h2><table><tr>{head}{}</table>", rows.concat()),
    };
    format!(
        "<!doctype html><html lang=en><meta charset=utf-8><meta http-equiv=refresh content=1>\
         <meta name=viewport content=\"width=device-width\"><title>Job {id}</title><style>{STYLE}</style>\
         <h1>Job {id}: {what}</h1><p>{elapsed}{left}</p><table>{maps}{reduces}</table>{workers}{failures}\
         {counters}",
        id = Escaped(&status.id),
        what = Escaped(&status.what),
        elapsed = duration(status.elapsed_ms),
        maps = bar("map", &status.maps),
        reduces =
            if status.reduces.tasks > 0 { bar("reduce", &status.reduces) } else { String::new() },
        workers = table(
            "Workers",
            "<th>worker<th>process<th>attempt<th>done<th>for<th>",
            workers.collect()
        ),
        failures = table("Failed", "<th>attempt<th>why", failures.collect()),
        counters = table("Counters", "<th>name<th>count", counters.collect()),
    )
}

const STYLE: &str = "body{font:16px/1.5 system-ui,sans-serif;max-width:60rem;margin:2rem auto;padding:0 1rem}\
    table{border-collapse:collapse}td,th{text-align:left;padding:.2rem 1rem .2rem 0;vertical-align:top}\
    pre{white-space:pre-wrap;overflow-wrap:anywhere;margin:0}h1{font-size:1.4rem;overflow-wrap:anywhere}\
    h2{font-size:1.1rem}\
    @media(prefers-color-scheme:dark){body{background:#111;color:#ddd}a{color:#8cf}}";

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::TcpStream;

    use super::*;
    use crate::Jobs;

    #[test]
    fn the_page_serves_status_and_logs_to_local_names_only() {
        let dir = tempfile::tempdir().unwrap();
        let job = Jobs::below(dir.path()).create().unwrap();
        std::fs::write(job.folder.join("tasks/map-0.1.1.log"), "a warning").unwrap();
        let page = Page::open(&job).unwrap();
        page.show(&Status { what: "grep <b>".into(), ..Status::default() });
        for (host, path, code, text) in [
            ("127.0.0.1:80", "/", 200, "grep &lt;b&gt;"),
            ("localhost", "/status.json", 200, r#""what":"grep <b>""#),
            ("localhost", "/task/map-0", 200, "== map-0.1.1\na warning"),
            ("localhost", "/task/map-1", 404, "printed nothing"),
            ("other.invalid", "/", 403, "127.0.0.1"),
            ("localhost\r\nX-Forwarded-For: 192.0.2.1", "/task/map-0", 403, "behind a proxy"),
        ] {
            let mut socket = TcpStream::connect(page.server.address()).unwrap();
            write!(socket, "GET {path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n")
                .unwrap();
            let mut response = String::new();
            socket.read_to_string(&mut response).unwrap();
            let has_code = response.starts_with(&format!("HTTP/1.1 {code} "));
            assert!(has_code && response.contains(text), "{response}");
        }
    }
}
