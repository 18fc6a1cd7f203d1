//! `address --watch`.

use std::io::{ErrorKind, Write};
use std::time::Duration;

use serde_json::{Value, json};
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::note;
use synod_cli::output::as_text;
use tokio::time::sleep;

use crate::master::{Master, escape};
use crate::show::text;

/// Pause after a response without a change. A master with too many watchers holds no request.
const PAUSE: Duration = Duration::from_millis(200);

/// Prints the addresses of an app whenever they change, until the output is closed. While there is
/// no master, the last list stays valid, because only a master stops tasks.
pub(crate) async fn watch(master: &mut Master, name: &str, json: bool) -> Result<Exit> {
    let (mut seen, mut is_connected) = (Value::Null, false);
    loop {
        let route = format!("watch?name={}&seen={}", escape(name), escape(&text(&seen["digest"])));
        let latest = match master.get(&route).await {
            Ok(latest) => latest,
            Err(failure) if seen.is_null() || failure.exit == Exit::NotDone => return Err(failure),
            Err(failure) => {
                if std::mem::take(&mut is_connected) {
                    note!("the list may be out of date: {}", failure.what);
                }
                sleep(PAUSE).await;
                continue;
            }
        };
        is_connected = true;
        let addresses = &latest["addresses"];
        if *addresses == seen["addresses"] {
            sleep(PAUSE).await;
        } else {
            let line =
                if json { as_text(&json!({ "addresses": addresses })) } else { text(addresses) };
            match writeln!(std::io::stdout(), "{line}") {
                Ok(()) => {}
                Err(error) if error.kind() == ErrorKind::BrokenPipe => return Ok(Exit::Done),
                Err(error) => return Err(Failure::new(Exit::Untold, error)),
            }
        }
        seen = latest;
    }
}
