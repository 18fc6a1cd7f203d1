//! `address --watch`.

use std::io::{ErrorKind, Write};
use std::time::Duration;

use futures_util::future::join_all;
use serde::Deserialize;
use serde_json::{Value, json};
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::note;
use synod_cli::output::as_text;
use synod_tasks_client::confirm::Connector;
use synod_tasks_core::routes::Target;
use tokio::time::sleep;

use crate::master::{Master, escape};
use crate::show::text;

/// Pause after a response without a change. A master with too many watchers holds no request.
const PAUSE: Duration = Duration::from_millis(200);

/// Prints the addresses of an app whenever they change, until the output is closed. While no master
/// answers, the last list is kept, without the addresses that their agents deny.
pub(crate) async fn watch(master: &mut Master, name: &str, json: bool) -> Result<Exit> {
    let (mut seen, mut is_connected) = (Value::Null, false);
    let (mut printed, connector) = (Value::Null, Connector::default());
    loop {
        let route = format!("watch?name={}&seen={}", escape(name), escape(&text(&seen["digest"])));
        let addresses = match master.get(&route).await {
            Ok(latest) => {
                (seen, is_connected) = (latest, true);
                seen["addresses"].clone()
            }
            Err(failure) if seen.is_null() || failure.exit == Exit::NotDone => return Err(failure),
            Err(failure) => {
                if std::mem::take(&mut is_connected) {
                    note!("the list may be out of date: {}", failure.what);
                }
                without_denied(&seen, &connector).await
            }
        };
        if addresses == printed {
            sleep(PAUSE).await;
        } else {
            let line =
                if json { as_text(&json!({ "addresses": addresses })) } else { text(&addresses) };
            match writeln!(std::io::stdout(), "{line}") {
                Ok(()) => {}
                Err(error) if error.kind() == ErrorKind::BrokenPipe => return Ok(Exit::Done),
                Err(error) => return Err(Failure::new(Exit::Untold, error)),
            }
        }
        printed = addresses;
    }
}

/// The addresses of an old response. A master that this client cannot reach may have given their
/// ports to other apps. An agent that is silent denies nothing, since its tasks may serve.
async fn without_denied(response: &Value, connector: &Connector) -> Value {
    let targets = Vec::<Target>::deserialize(&response["targets"]).unwrap_or_default();
    let denials = targets.iter().map(async |target| {
        let address = Value::from(format!("{}:{}", target.host, target.claim.port));
        connector.is_denied(target).await.then_some(address)
    });
    let denied: Vec<_> = join_all(denials).await.into_iter().flatten().collect();
    let addresses = response["addresses"].as_array().into_iter().flatten();
    addresses.filter(|address| !denied.contains(address)).cloned().collect()
}
