//! Links with a token, for a browser whose user the kernel cannot name, as under WSL.
//!
//! A process has one token, which exists only in its memory. A caller with it counts as the process's
//! own user. `GET /PAGE?token=TOKEN` sets a cookie, and redirects to `/link-ID/PAGE`.
//!
//! A browser sends a host's cookies to all of its ports, where other users may listen. This cookie is
//! therefore limited to the path `/link-ID/`, which those users cannot guess. The path alone, which the
//! address bar shows, admits nobody. Pages use relative addresses, so their scripts, uploads and
//! downloads all stay below it.

use std::sync::LazyLock;

use hyper::header::{CACHE_CONTROL, COOKIE, LOCATION, SET_COOKIE};
use hyper::{HeaderMap, Request, Response, StatusCode};
use synod_io::random;
use synod_io::socket::own_uid;
use synod_tls::Source;

const PATH_PREFIX: &str = "/link-";
const COOKIE_PREFIX: &str = "synod-link=";

static TOKEN: LazyLock<u128> =
    LazyLock::new(|| u128::from(random::u64()) << 64 | u128::from(random::u64()));
static PATH_ID: LazyLock<u64> = LazyLock::new(random::u64);

/// The token of this process. Keep it out of logs, files and the arguments of programs.
pub fn token() -> String {
    format!("{:032x}", *TOKEN)
}

/// The line that offers the page at `url`, which has no query, with a token. Print it only to a
/// terminal: a pipe may lead to a log that others read, as with `tee` or in a container.
pub fn offer(url: &str, token: &str) -> String {
    let (page, fragment) = url.split_at(url.find('#').unwrap_or(url.len()));
    format!("Under WSL: {page}?token={token}{fragment}")
}

/// The response to a request that opens a link with this process's token.
pub fn open<B>(request: &Request<B>, source: Source) -> Option<Response<String>> {
    request.uri().query()?.strip_prefix("token=").filter(|shown| is_token(shown))?;
    let page = request.uri().path();
    let response = Response::builder().status(StatusCode::SEE_OTHER);
    let response = response.header(CACHE_CONTROL, "no-store");

    // A browser that needs no cookie keeps the usual address, which outlasts this process.
    let response = if source == Source::User(own_uid()) {
        response.header(LOCATION, page)
    } else {
        // With `Strict`, a link that is clicked in another page would arrive without the cookie.
        let path = format!("{PATH_PREFIX}{:016x}", *PATH_ID);
        let cookie = format!("{COOKIE_PREFIX}{}; Path={path}/; HttpOnly; SameSite=Lax", token());
        response.header(LOCATION, path + page).header(SET_COOKIE, cookie)
    };
    response.body(String::new()).ok()
}

/// Removes `/link-ID` from a request's path. Returns the source as which the request counts, if it has
/// that path and the cookie.
pub fn enter<B>(request: &mut Request<B>) -> Option<Source> {
    // Any id is removed, so that a copied address works for those who need no token.
    let rest = request.uri().path_and_query()?.as_str().strip_prefix(PATH_PREFIX)?;
    let page = rest.trim_start_matches(|digit: char| digit.is_ascii_hexdigit());
    *request.uri_mut() = Some(page).filter(|page| page.starts_with('/'))?.parse().ok()?;
    has_cookie(request.headers()).then(|| Source::User(own_uid()))
}

fn has_cookie(headers: &HeaderMap) -> bool {
    // Other programs on this host may have set cookies with the same name, or that are not ASCII.
    let lines = headers.get_all(COOKIE).into_iter();
    let cookies = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
    cookies
        .filter_map(|cookie| str::from_utf8(cookie).ok()?.trim().strip_prefix(COOKIE_PREFIX))
        .any(is_token)
}

/// Compares numbers, which takes the same time however many digits are right.
fn is_token(shown: &str) -> bool {
    u128::from_str_radix(shown, 16) == Ok(*TOKEN)
}
