//! Requests to HTTP and HTTPS servers outside the cluster. They never carry the agent's certificate
//! or password.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Empty;
use hyper::client::conn::http1;
use hyper::header::{ACCEPT, HOST, LOCATION, USER_AGENT, VIA};
use hyper::{Request, Uri as Url};
use hyper_util::rt::TokioIo;
use synod_tasks_client::files::parse_url;
use synod_tasks_client::http::Response;
use synod_tls::{Connector, Files, Tls};
use tokio::time::timeout;

use super::download::Failure;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_REDIRECTS: usize = 10;
/// The system's trusted authorities: on Debian and Alpine, on Fedora, and on SUSE.
const SYSTEM_AUTHORITIES: [&str; 3] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
];

/// Sends a `GET` and follows redirects. `ca` replaces the system's authorities. Only contents that
/// will be checked may be redirected from HTTPS to HTTP.
pub(super) async fn get(
    mut url: Url,
    ca: Option<&Path>,
    has_checksum: bool,
) -> Result<Response, Failure> {
    for _ in 0..=MAX_REDIRECTS {
        let response = get_once(&url, ca).await?;
        let location = response.headers().get(LOCATION).and_then(|value| value.to_str().ok());
        let Some(location) = location.filter(|_| response.status().is_redirection()) else {
            return Ok(response);
        };
        let next = parse_url(&resolve(&url, location)).map_err(Failure::permanent)?;
        if is_secure(&url) && !is_secure(&next) && !has_checksum {
            return Err(Failure::permanent("the server redirects from HTTPS to HTTP"));
        }
        url = next;
    }
    Err(Failure::permanent(format!("the server redirects more than {MAX_REDIRECTS} times")))
}

fn is_secure(url: &Url) -> bool {
    url.scheme_str() == Some("https")
}

/// Does not use the client of `synod-net`, which always puts the port into `Host`. That would break
/// the signed URLs of object stores.
async fn get_once(url: &Url, ca: Option<&Path>) -> Result<Response, Failure> {
    let (connector, port) = match is_secure(url) {
        true => (Connector::new(authorities(ca)?), 443),
        false => (Connector::default(), 80),
    };
    let address = format!("{}:{}", url.host().unwrap_or_default(), url.port_u16().unwrap_or(port));
    let stream = timeout(CONNECT_TIMEOUT, connector.connect(&address)).await;
    let stream = stream.unwrap_or_else(|elapsed| Err(elapsed.into())).map_err(|error| {
        let why = format!("cannot connect to {address}: {error}");
        match error.kind() {
            ErrorKind::PermissionDenied => Failure::permanent(why),
            _ => Failure::transient(why),
        }
    })?;
    let request = Request::get(url.path_and_query().map_or("/", |target| target.as_str()))
        .header(HOST, url.authority().map_or("", |authority| authority.as_str()))
        .header(USER_AGENT, concat!("synod/", env!("CARGO_PKG_VERSION")))
        // The agent fetches for a task, which must not get the rights of the agent's user or machine.
        .header(VIA, "1.1 synod")
        .header(ACCEPT, "*/*")
        .body(Empty::<Bytes>::new())
        .map_err(Failure::permanent)?;
    let (mut sender, connection) =
        http1::handshake(TokioIo::new(stream)).await.map_err(Failure::transient)?;
    // The connection ends when the response, or the future that waits for it, is dropped.
    tokio::spawn(connection);
    sender.send_request(request).await.map_err(Failure::transient)
}

fn authorities(ca: Option<&Path>) -> Result<Tls, Failure> {
    let system = || SYSTEM_AUTHORITIES.into_iter().map(PathBuf::from).find(|path| path.exists());
    let path = ca.map(Path::to_owned).or_else(system).ok_or_else(|| {
        Failure::permanent(
            "the agent's machine trusts no authority; install ca-certificates, or set `ca` under \
             [files] in tasks.toml",
        )
    })?;
    Tls::client(Files::trusting(path)).map_err(Failure::permanent)
}

/// The absolute form of a `Location`, which may be relative to `base`.
fn resolve(base: &Url, location: &str) -> String {
    let scheme = base.scheme_str().unwrap_or_default();
    let origin = format!("{scheme}://{}", base.authority().map_or("", |name| name.as_str()));
    let (path, query) = location.split_at(location.find(['?', '#']).unwrap_or(location.len()));
    if path.split('/').next().is_some_and(|first| first.contains(':')) {
        return location.into();
    }
    let mut segments: Vec<_> = match path.as_bytes() {
        [b'/', b'/', ..] => return format!("{scheme}:{location}"),
        [b'/', ..] => return format!("{origin}{location}"),
        [] => return format!("{origin}{}{query}", base.path()),
        _ => base.path().split('/').skip(1).collect(),
    };
    segments.pop();
    for segment in path.split('/') {
        match segment {
            "." => {}
            ".." => drop(segments.pop()),
            name => segments.push(name),
        }
    }
    format!("{origin}/{}{query}", segments.join("/"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn locations_are_resolved_against_the_request() {
        let base = parse_url("https://a:8/b/c/d?q").unwrap();
        for (location, absolute) in [
            ("http://x/y", "http://x/y"),
            ("//x/y", "https://x/y"),
            ("/y?next=http://z", "https://a:8/y?next=http://z"),
            ("y", "https://a:8/b/c/y"),
            ("./../y?r=../s", "https://a:8/b/y?r=../s"),
            ("?r", "https://a:8/b/c/d?r"),
        ] {
            assert_eq!(resolve(&base, location), absolute);
        }
    }
}
