//! The status page of a running job: progress, workers and failures. Served on loopback only.

use std::sync::{Arc, Mutex, PoisonError};
use std::thread;

use tiny_http::{Header, Request, Response, Server};

use crate::Job;
use crate::status::{Phase, Status, duration, size};

/// The status page's HTTP server, which runs until it is dropped.
pub(crate) struct Page {
    address: String,
    server: Arc<Server>,
    status: Arc<Mutex<Status>>,
}

impl Page {
    /// Opens the page of a job on a free port. Without one the job runs all the same.
    pub(crate) fn open(job: &Job) -> Option<Self> {
        let server = Arc::new(Server::http("127.0.0.1:0").ok()?);
        let address = format!("http://{}", server.server_addr().to_ip()?);
        let status = Arc::new(Mutex::new(Status::default()));
        let (serving, shown, job) = (server.clone(), status.clone(), job.clone());
        thread::spawn(move || {
            for request in serving.incoming_requests() {
                let status = shown.lock().unwrap_or_else(PoisonError::into_inner).clone();
                answer(&job, &status, request);
            }
        });
        Some(Self { address, server, status })
    }

    pub(crate) fn address(&self) -> &str {
        &self.address
    }

    pub(crate) fn show(&self, status: &Status) {
        *self.status.lock().unwrap_or_else(PoisonError::into_inner) = status.clone();
    }
}

impl Drop for Page {
    fn drop(&mut self) {
        self.server.unblock();
    }
}

fn answer(job: &Job, status: &Status, request: Request) {
    // Check the host name, so that a foreign page cannot read this one by DNS rebinding.
    let host = request.headers().iter().find(|header| header.field.equiv("Host"));
    let is_ours = host.is_none_or(|host| {
        let name =
            host.value.as_str().rsplit_once(':').map_or(host.value.as_str(), |(name, _)| name);
        matches!(name, "127.0.0.1" | "localhost")
    });
    let (kind, code, text) = match request.url() {
        _ if !is_ours => ("text/plain", 403, "ask by the address 127.0.0.1".to_owned()),
        "/" => ("text/html", 200, page(status)),
        "/status.json" => {
            ("application/json", 200, serde_json::to_string(status).unwrap_or_default())
        }
        path => match path.strip_prefix("/task/").map(|task| job.logs(Some(task))) {
            Some(Ok(logs)) if !logs.is_empty() => {
                let text = logs
                    .iter()
                    .map(|(name, text)| format!("== {name}\n{}\n", String::from_utf8_lossy(text)));
                ("text/plain", 200, text.collect())
            }
            Some(_) => ("text/plain", 404, "it printed nothing".to_owned()),
            None => ("text/plain", 404, "there is no such page".to_owned()),
        },
    };
    let kind = format!("{kind}; charset=utf-8");
    let header = Header::from_bytes("Content-Type", kind).expect("it is plain text");
    // The client may have disconnected.
    request.respond(Response::from_string(text).with_header(header).with_status_code(code)).ok();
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
        let slow = if worker.is_slow { "<b>slow, done twice</b>" } else { "" };
        format!(
            "<tr><td>{}<td>{}<td><a href=\"/task/{attempt}\">{attempt}</a><td>{} %<td>{}<td>{slow}",
            worker.number,
            worker.pid,
            worker.percent,
            duration(worker.elapsed_ms)
        )
    });
    let failures = status.failures.iter().rev().take(50).map(|failed| {
        let (attempt, why) = (&failed.attempt, escaped(&failed.why));
        format!("<tr><td><a href=\"/task/{attempt}\">{attempt}</a><td><pre>{why}</pre>")
    });
    let counters = status.counters.iter();
    let counters = counters.map(|(name, count)| format!("<tr><td>{}<td>{count}", escaped(name)));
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
        id = escaped(&status.id),
        what = escaped(&status.what),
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

fn escaped(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for letter in text.chars() {
        match letter {
            '<' => out += "&lt;",
            '>' => out += "&gt;",
            '&' => out += "&amp;",
            '"' => out += "&quot;",
            letter => out.push(letter),
        }
    }
    out
}
