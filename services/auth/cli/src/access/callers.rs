//! `synod access callers`: the clients of all nodes, before the last step of securing a cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::json;
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::output::{counted, print_json, table};
use synod_cli::{note, outln};
use synod_http::callers::{Activity, Client, Login};
use synod_io::clock;

use super::date;
use crate::nodes::Nodes;

/// Whether a node without `accept_plain` would refuse the client.
fn is_locked_out(client: &Client) -> bool {
    match client.login {
        // A user reaches these ports without TLS only under `allow_plain_passwords`, which stays.
        Login::User(_) if client.protocol == "redis" => false,
        Login::Anonymous => true,
        _ => !client.is_secure,
    }
}

pub(super) async fn run(nodes: &Nodes, within: Duration) -> Result<()> {
    let mut callers = BTreeMap::<Client, Activity>::new();
    let mut failures = Vec::new();
    for (_, answer) in
        nodes.members().await.ask_each::<Vec<(Client, Activity)>>("callers", "").await
    {
        for (client, activity) in answer.unwrap_or_else(|failure| {
            failures.push(failure.what);
            Vec::new()
        }) {
            let sum = callers.entry(client).or_default();
            sum.open += activity.open;
            sum.closed_at_s = sum.closed_at_s.max(activity.closed_at_s);
        }
    }
    let since_s = clock::now_s().saturating_sub(within.as_secs());
    callers.retain(|_, activity| activity.open > 0 || activity.closed_at_s >= since_s);
    show(&callers, nodes.json);

    // An incomplete list must not pass for permission to go on.
    if failures.is_empty() {
        return Ok(());
    }
    let what = format!("the list lacks the clients of some nodes: {}", failures.join("; "));
    Err(Failure::new(Exit::NotDone, what))
}

fn show(callers: &BTreeMap<Client, Activity>, json: bool) {
    let headings =
        ["protocol", "address", "user", "TLS", "expires", "last seen", "without accept_plain"];
    let mut table = table(&headings);
    for (client, Activity { open, closed_at_s, .. }) in callers {
        let expires = client.expires_s.map(date);
        let (user, shown) = match &client.login {
            Login::User(user) => (Some(user), user.escape_debug().to_string()),
            Login::Exempt(why) => (None, format!("({why})")),
            _ => (None, "-".into()),
        };
        if json {
            print_json(&json!({
                "protocol": client.protocol, "address": client.address, "user": user, "tls": client.is_secure,
                "expires": expires, "connections": open, "closed_at_s": closed_at_s,
                "locked_out": is_locked_out(client),
            }));
        }
        table.add_row([
            client.protocol.clone(),
            client.address.to_string(),
            shown,
            if client.is_secure { "yes" } else { "no" }.into(),
            expires.unwrap_or_else(|| "-".into()),
            if *open > 0 { format!("now, {open} open") } else { date(*closed_at_s) },
            if is_locked_out(client) { "LOCKED OUT" } else { "works" }.into(),
        ]);
    }
    if !json {
        outln!("{table}");
        let locked_out =
            counted(callers.keys().filter(|client| is_locked_out(client)).count(), "caller");
        note!(
            "Without accept_plain, {locked_out} would be locked out. A node lists only those since its start."
        );
    }
}
