//! `address --watch`.

use std::io::{ErrorKind, Write};
use std::time::Duration;

use futures_util::future::join_all;
use serde_json::json;
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::note;
use synod_cli::output::as_text;
use synod_tasks_client::api::Addresses;
use synod_tasks_client::confirm::Connector;
use tokio::time::sleep;

use crate::master::{Master, escape};
use crate::show::text;

/// Pause after a response without a change. A master with too many watchers holds no request.
const PAUSE: Duration = Duration::from_millis(200);

/// Prints the addresses of an app whenever they change, until the output is closed. While no master
/// answers, the last list is kept, without the addresses that their agents deny.
pub(crate) async fn watch(master: &mut Master, name: &str, json: bool) -> Result<Exit> {
    let route = |digest: &str| format!("watch?name={}&seen={}", escape(name), escape(digest));
    let mut seen: Addresses = master.get(&route("")).await?;
    let mut addresses = seen.addresses.clone();
    let mut printed = None;
    let mut is_connected = true;
    let connector = Connector::default();
    loop {
        if printed.as_ref() == Some(&addresses) {
            sleep(PAUSE).await;
        } else {
            let line = if json {
                as_text(&json!({ "addresses": addresses }))
            } else {
                text(&addresses.join(" "))
            };
            match writeln!(std::io::stdout(), "{line}") {
                Ok(()) => {}
                Err(error) if error.kind() == ErrorKind::BrokenPipe => return Ok(Exit::Done),
                Err(error) => return Err(Failure::new(Exit::Untold, error)),
            }
        }
        printed = Some(addresses);

        addresses = match master.get(&route(&seen.digest)).await {
            Ok(latest) => {
                (seen, is_connected) = (latest, true);
                seen.addresses.clone()
            }
            Err(failure) if failure.exit == Exit::NotDone => return Err(failure),
            Err(failure) => {
                if std::mem::take(&mut is_connected) {
                    note!("the list may be out of date: {}", failure.what);
                }
                without_denied(&seen, &connector).await
            }
        };
    }
}

/// The addresses of an old response. A master that this client cannot reach may have given their
/// ports to other apps. An agent that is silent denies nothing, since its tasks may serve.
async fn without_denied(response: &Addresses, connector: &Connector) -> Vec<String> {
    let denials = response.targets.iter().map(async |target| {
        let address = format!("{}:{}", target.host, target.claim.port);
        connector.is_denied(target).await.then_some(address)
    });
    let denied: Vec<_> = join_all(denials).await.into_iter().flatten().collect();
    response.addresses.iter().filter(|address| !denied.contains(address)).cloned().collect()
}
