//! The port of the lab's page, and the browser that shows it.

use std::borrow::Cow;
use std::io::{self, ErrorKind, IsTerminal};

use clap::Args;
use synod_lab_server::Server;

use crate::{Exit, Failure, Host, Result, note};

/// The port that is tried first, so that bookmarks keep working.
const USUAL_PORT: u16 = 7600;

/// The flags of the page's server.
#[derive(Args, Debug, Default)]
pub(crate) struct PageArgs {
    /// The port on 127.0.0.1; 0 selects a free one [default: 7600, or a free one if that is taken]
    #[arg(long, value_name = "P")]
    port: Option<u16>,
    /// Only print the address. Otherwise $BROWSER or the system's browser opens it
    #[arg(long)]
    no_open: bool,
}

impl PageArgs {
    pub(crate) async fn bind(&self) -> Result<Server> {
        let port = self.port.unwrap_or(USUAL_PORT);
        let server = match Server::bind(port).await {
            Err(error) if self.port.is_none() && error.kind() == ErrorKind::AddrInUse => {
                Server::bind(0).await
            }
            bound => bound,
        };
        server.map_err(|error| {
            let why = format!("cannot listen on port {port}: {error}; choose another with --port");
            Failure::new(Exit::Usage, why)
        })
    }

    /// Prints the page's address, and opens it in a browser.
    pub(crate) fn announce(&self, url: &str, host: Host) {
        (host.print)(url);
        if io::stderr().is_terminal() {
            note(synod_lab_server::offer_link(url));
        }
        if !self.no_open
            && let Err(why) = synod_io::host::open_in_browser(url)
        {
            note(format_args!("no browser was opened: {why}"));
        }
        note("The lab runs until you press Ctrl-C.");
    }
}

pub(crate) fn file(path: &str) -> Option<Cow<'static, [u8]>> {
    synod_lab_server::file(path).map(Into::into)
}
