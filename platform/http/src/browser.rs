//! Protects every route against pages of other web sites, and leads browsers to the console.
//!
//! A page that the user has open can make the browser send requests to any address, including those
//! behind a firewall. Three rules stop it. Requests of other programs are not affected.
//!
//! 1. A request from another origin is refused, whatever its method. Only links to the console and
//!    to the monitoring pages are followed.
//! 2. The owner of a site can point its name at this node (DNS rebinding), which makes the node the
//!    page's own origin. Without TLS, a browser must therefore use an IP address or a known name.
//! 3. A response is never run as a page unless its route sets a content security policy.

use std::net::IpAddr;

use axum::Extension;
use axum::extract::Request;
use axum::http::header::{
    ACCEPT, ACCEPT_LANGUAGE, CONTENT_SECURITY_POLICY, HOST, LOCATION, ORIGIN, REFERER,
    X_CONTENT_TYPE_OPTIONS,
};
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use synod_tls::address::host;

use crate::services::Services;
use crate::{HttpServer, Origin, RequestContext, refuse};

/// The paths that other sites may link to, besides those of the services' pages.
const LINKABLE: &[&str] = &["/", "/healthz", "/readyz", "/metrics", "/status", "/members"];
/// The paths that are served under any host name. Monitoring systems may imitate a browser.
const PROBES: &[&str] = &["/healthz", "/readyz", "/metrics"];

/// Middleware around all routes that applies the rules above.
pub(crate) async fn guard(
    Extension(context): Extension<RequestContext>,
    request: Request,
    next: Next,
) -> Response {
    let (server, headers, path) = (&context.server, request.headers(), context.uri.path());
    let is_get = [Method::GET, Method::HEAD].contains(request.method());
    let page = page_at(&server.services, path).filter(|_| is_get && context.uri.query().is_none());
    let is_link = is_get && (page.is_some() || LINKABLE.contains(&path));
    // Without `Sec-Fetch-Site`, a page can hide the origin of a `GET`. Only a backup has an effect.
    let is_hidden_backup =
        path == "/backup" && is_browser(headers) && !headers.contains_key("sec-fetch-site");
    if is_hidden_backup || is_cross_site(headers) && (!is_link || headers.contains_key(ORIGIN)) {
        let why = "requests from a page of another site are not allowed; nothing was changed";
        return refuse(StatusCode::FORBIDDEN, why);
    }
    if let Some(name) = name_to_check(headers, &context.auth.origin)
        && !PROBES.contains(&path)
        && !is_known_name(server, name)
    {
        let why = format!(
            "browsers may not reach this node as {name}, because another site could own that name; \
             nothing was changed; use the node's IP address, or start the node with \
             SYNOD_CONSOLE_HOSTS={name}"
        );
        return refuse(StatusCode::FORBIDDEN, why);
    }
    let wants_html = text(headers, &ACCEPT).is_some_and(|kinds| kinds.contains("text/html"));
    if let Some(name) = page.filter(|_| wants_html && is_browser(headers)) {
        return to_console(name, path);
    }
    let mut response = next.run(request).await;
    if let Some(name) = page.filter(|_| response.status() == StatusCode::NOT_FOUND) {
        return to_console(name, path);
    }
    if wants_html {
        let headers = response.headers_mut();
        let policy = HeaderValue::from_static("sandbox; default-src 'none'");
        headers.entry(CONTENT_SECURITY_POLICY).or_insert(policy);
        headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    }
    response
}

fn to_console(service: &str, path: &str) -> Response {
    // A relative address keeps the sub-path of a proxy.
    let root = if path.ends_with('/') { ".." } else { "." };
    (StatusCode::FOUND, [(LOCATION, format!("{root}/#/{service}"))]).into_response()
}

/// The value of a header. One that is not ASCII counts as empty.
fn text<'a>(headers: &'a HeaderMap, name: &impl AsRef<str>) -> Option<&'a str> {
    headers.get(name.as_ref()).map(|value| value.to_str().unwrap_or_default())
}

/// Whether a browser sent the request. A page can suppress `Origin` on a `GET`, but not
/// `Accept-Language`. Node.js also sends that header, and differs from browsers in sending
/// `Sec-Fetch-Mode` without `Sec-Fetch-Site`.
fn is_browser(headers: &HeaderMap) -> bool {
    headers.contains_key(ACCEPT_LANGUAGE)
        && (headers.contains_key("sec-fetch-site") || !headers.contains_key("sec-fetch-mode"))
}

/// Whether a page of another origin caused the request.
fn is_cross_site(headers: &HeaderMap) -> bool {
    // Browsers send this header over TLS and to loopback only. It stays correct behind a proxy.
    if let Some(site) = text(headers, &"sec-fetch-site") {
        return !["same-origin", "none"].contains(&site);
    }
    // Go's HTTP client sends `Referer` when it follows a redirect from another node.
    let referer = || text(headers, &REFERER).filter(|_| is_browser(headers));
    let Some(page) = text(headers, &ORIGIN).or_else(referer) else { return false };
    let authority = page.split_once("://").and_then(|(_, rest)| rest.split('/').next());
    authority.is_none() || authority != text(headers, &HOST)
}

/// The host name of a request that rule 2 applies to.
fn name_to_check<'a>(headers: &'a HeaderMap, origin: &Origin) -> Option<&'a str> {
    // With TLS, the browser has already checked the name against the certificate.
    if origin.is_secure || !(headers.contains_key(ORIGIN) || is_browser(headers)) {
        return None;
    }
    let authority = text(headers, &HOST).unwrap_or_default();
    Some(match authority.strip_prefix('[') {
        Some(bracketed) => bracketed.split(']').next().unwrap_or_default(),
        None => authority.split(':').next().unwrap_or_default(),
    })
}

/// The service whose page is at `/NAME` or `/NAME/`.
fn page_at<'a>(services: &'a Services, path: &str) -> Option<&'a str> {
    let name = path.strip_prefix('/')?;
    let name = name.strip_suffix('/').unwrap_or(name);
    let hosted = services.find(name)?;
    hosted.page.is_some().then(|| hosted.service.name())
}

/// Whether no other site can own this host name.
fn is_known_name(server: &HttpServer, name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    let is_same = |known: &str| known.eq_ignore_ascii_case(&name);
    let configured = server.nodes.values().filter_map(|node| node.http.clone());
    name.parse::<IpAddr>().is_ok()
        || name == "localhost"
        || name.ends_with(".localhost")
        || server.console.hosts.iter().any(|known| is_same(known))
        || configured.chain(server.http_addresses().into_values()).any(|at| is_same(host(&at)))
}
