//! Serves the lab's page on loopback, and runs its commands.
//!
//! | route | purpose |
//! |---|---|
//! | `GET /`, `GET /PATH` | the page and its files |
//! | `POST /api/lab?session=ID` | runs the commands in the body, and answers with JSON |
//! | `GET /api/recording` | the run of a student's program that `run/index.html` shows, if one is served |
//!
//! Commands reach only simulations in memory. Requests for another host name, or from another
//! origin, are refused, so that a web site cannot use the server through the user's browser. So are
//! other users of the machine, unless `SYNOD_LOCAL_USERS` names them or `SYNOD_INSECURE` is true.
//! A browser outside this system needs [the link with a token](offer_link).

mod recording;
mod routes;
mod sessions;
mod site;
pub mod teach;
#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use synod_lab::{Catalogue, Course, Spec};
use synod_net::http::link;
use tokio::net::TcpListener;

const MAX_CONNECTIONS: usize = 64;
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// The characters that are escaped in a link's commands. A space becomes `+` instead.
const ESCAPED: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b' ').remove(b'-').remove(b'_').remove(b'.').remove(b'=');

/// The path and the contents of each file below `web/`.
pub const FILES: &[(&str, &[u8])] = include!(concat!(env!("OUT_DIR"), "/files.rs"));

/// Returns the contents of a file, given its path without the leading slash.
pub type Files = fn(&str) -> Option<Cow<'static, [u8]>>;

pub fn file(path: &str) -> Option<&'static [u8]> {
    FILES.iter().find(|(name, _)| *name == path).map(|(_, contents)| *contents)
}

/// The line that offers the page at `url` to a browser outside this system. It holds a secret.
pub fn offer_link(url: &str) -> String {
    link::offer(url, &link::token())
}

/// A server that listens, and does not answer yet.
#[derive(Debug)]
pub struct Server {
    listener: TcpListener,
    address: SocketAddr,
    course: Course,
    catalogue: Catalogue,
}

impl Server {
    /// Listens on this port of 127.0.0.1. Port 0 selects a free one.
    /// Errors: the port is in use, or not allowed.
    pub async fn bind(port: u16) -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await?;
        let address = listener.local_addr()?;
        Ok(Self { listener, address, course: Course::default(), catalogue: Catalogue::default() })
    }

    /// Adds a teacher's scenarios and exercises to the built-in ones.
    pub fn with_course(self, course: Course) -> Self {
        Self { course, ..self }
    }

    /// Adds the systems' other names, and the facts about them that the start page shows.
    pub fn with_catalogue(self, catalogue: Catalogue) -> Self {
        Self { catalogue, ..self }
    }

    /// The address of the page, with `commands` as its fragment.
    pub fn url(&self, commands: &str) -> String {
        let fragment = utf8_percent_encode(commands, ESCAPED).to_string().replace(' ', "+");
        let mark = if commands.is_empty() { "" } else { "#" };
        format!("http://{}/{mark}{fragment}", self.address)
    }

    /// Answers requests. Never returns.
    pub async fn serve(self, systems: Vec<Spec>, files: Files) {
        let sessions = sessions::Sessions::start(systems, self.course, self.catalogue);
        let routes = routes::routes(sessions, files);
        synod_net::http::serve(self.listener, MAX_CONNECTIONS, Some(IDLE_TIMEOUT), routes).await;
    }
}
