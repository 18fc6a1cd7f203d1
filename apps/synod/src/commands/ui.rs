//! `synod ui`: prints the address of the web console, and opens it in a browser.

use std::io::{self, IsTerminal};
use std::time::Duration;

use clap::Args;
use serde_json::json;
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::output::print_json;
use synod_cli::program::program;
use synod_cli::target::{ClusterArgs, Target};
use synod_cli::{note, outln};
use synod_net::http::{Client, Request, Timeouts, link};
use synod_tls::Connector;

/// A host that is down must not delay the search for one that is up.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
const TOKEN_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_TOKEN_BYTES: usize = 128;

#[derive(Args, Debug)]
pub(crate) struct UiArgs {
    /// Only print the address. Otherwise $BROWSER or the system's browser opens it
    #[arg(long)]
    no_open: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

pub(crate) async fn run(args: UiArgs) -> Result<Exit> {
    let (target, json) = (args.cluster.target()?, args.cluster.json);
    let address = find_console(&target).await.map_err(|failure| failure.in_json(json))?;
    let is_secure = Connector::current().tls().is_some();
    let url = format!("{}://{address}/", if is_secure { "https" } else { "http" });
    if json {
        print_json(&json!({ "url": url }));
    } else {
        outln!("{url}");
        if is_secure {
            note!("{}", how_to_log_in(""));
        } else if io::stderr().is_terminal()
            && let Some(offer) = offer_link(&address).await
        {
            note!("{offer}");
        }
    }
    if !args.no_open
        && let Err(why) = synod_io::host::open_in_browser(&url)
    {
        note!("no browser was opened: {why}");
    }
    Ok(Exit::Done)
}

/// The line with a link to the console at `address`, for a browser outside this system. A node gives
/// no token if it is another user's or another machine's, or runs 0.1.6.
pub(super) async fn offer_link(address: &str) -> Option<String> {
    let client = Client::new(Connector::current(), Timeouts::new(CONNECT_TIMEOUT, TOKEN_TIMEOUT));
    let response = client.send(address, &Request::post("/console/token", "")).await.ok()?;
    let body = response.success().await.ok()?.bytes(MAX_TOKEN_BYTES).await.ok()?;
    let token: String = serde_json::from_slice(&body).ok()?;
    Some(link::offer(&format!("http://{address}/"), &token))
}

/// Instructions for a secure cluster. `cluster_flag` is appended to the command.
pub(super) fn how_to_log_in(cluster_flag: &str) -> String {
    format!(
        "To log in as root, first set a password: `{} users password root{cluster_flag}`.\n\
         The browser warns until you import the cluster's ca.pem.",
        program()
    )
}

/// The address of the first node that serves a console.
async fn find_console(target: &Target) -> Result<String> {
    let addresses = target.http_addresses()?;
    let timeout = Duration::from_millis(target.options.timeout_ms);
    let client = Client::new(Connector::current(), Timeouts::new(CONNECT_TIMEOUT, timeout));
    let mut reasons = Vec::new();
    for address in addresses {
        match async { client.send(&address, &Request::get("/")).await?.success().await }.await {
            Ok(_) => return Ok(address),
            Err(error) => reasons.push(error.to_string()),
        }
    }
    Err(Failure::unreachable(format!("no node serves a console: {}", reasons.join("; "))))
}
