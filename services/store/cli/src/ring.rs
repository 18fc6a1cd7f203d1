//! `status`, `where` and `keyspace`.

use std::ffi::OsString;
use std::time::Duration;

use futures_util::future::join_all;
use serde_json::json;
use synod_cli::exit::{Exit, Failure};
use synod_cli::outln;
use synod_cli::output::{print_json, table};
use synod_cli::target::Target;
use synod_store_client::Client;
use synod_store_core::{Conflicts, Error, Keyspace, Layout, NodeView, View};

use crate::args::Keyspaces;

/// Time for which `status` waits for each node's report about itself.
const OWN_REPORT_TIMEOUT: Duration = Duration::from_millis(500);

pub(crate) async fn status(
    store: &Client,
    target: &Target,
    mut addresses: Vec<String>,
    timeout: Option<Duration>,
    json: bool,
) -> Result<Exit, Error> {
    let mut view = store.status().await?;
    if let Some(timeout) = timeout {
        // The user may have named only some nodes, and each has to answer for itself.
        let nodes = target.operator().nodes(OWN_REPORT_TIMEOUT).await;
        let answering = nodes.iter().filter(|node| node.report.is_ok());
        let others = answering.filter(|node| !target.addresses.contains(&node.address));
        addresses.extend(others.map(|node| node.address.clone()));
        view = Client::new(addresses.clone()).within(timeout).until_settled().await?;
    }
    add_own_reports(&mut view, addresses).await;
    if json {
        print_json(&json!(view));
        return Ok(Exit::Done);
    }
    let View { ring, nodes, .. } = &view;
    let mut table = table(&["node", "part", "keys", "tombstones", "hints", "state"]);
    for it @ NodeView { node, holdings, .. } in nodes {
        let part = part(
            ring.nodes.contains_key(node) && !ring.lost.contains(node),
            ring.next.contains_key(node),
        );
        let counts = holdings
            .map(|held| [held.keys, held.tombstones, held.hints].map(|count| count.to_string()));
        let [keys, tombstones, hints] = counts.unwrap_or(["-"; 3].map(String::from));
        table.add_row([node.0.to_string(), part.into(), keys, tombstones, hints, state(it)]);
    }
    let summary = match () {
        () if ring.epoch == 0 => "the store begins once every voter runs it",
        () if view.is_settled() => "settled",
        () if ring.is_moving() => "data moves, which takes every node",
        () => "repair is under way, which takes every node",
    };
    outln!("{table}\n\nround {}, as node {} sees it: {summary}", ring.round, view.node.0);
    Ok(Exit::Done)
}

/// Adds the trouble that only a node itself can name, such as a stalled flush. Its peers see only
/// that it has not finished repair.
async fn add_own_reports(view: &mut View, addresses: Vec<String>) {
    let is_unexplained = |node: &NodeView| !node.is_repaired && node.trouble.is_none();
    if !view.nodes.iter().any(is_unexplained) {
        return;
    }
    let ask = async |address| Client::new([address]).within(OWN_REPORT_TIMEOUT).status().await;
    for own in join_all(addresses.into_iter().map(ask)).await.into_iter().flatten() {
        let report = own.nodes.into_iter().find(|node| node.node == own.node);
        let shown = view.nodes.iter_mut().find(|node| node.node == own.node);
        if let Some(shown) = shown.filter(|shown| is_unexplained(shown)) {
            shown.trouble = report.and_then(|report| report.trouble);
        }
    }
}

fn part(is_old: bool, is_new: bool) -> &'static str {
    match (is_old, is_new) {
        (true, true) => "holds",
        (false, true) => "joins",
        (true, false) => "leaves",
        (false, false) => "none",
    }
}

fn state(node: &NodeView) -> String {
    node.trouble.as_deref().map_or("up", |trouble| trouble.trim_start_matches("is ")).into()
}

pub(crate) async fn locate(
    store: &Client,
    keyspace: &str,
    key: OsString,
    json: bool,
) -> Result<Exit, Error> {
    let View { ring, nodes, .. } = store.until(|view| view.ring.epoch > 0).await?;
    let owners = Layout::of(ring).locate(keyspace, crate::keys::bytes(key));
    let [old, new] =
        owners.ok_or_else(|| Error::Invalid(format!("there is no keyspace {keyspace:?}")))?;
    let mut table = table(&["node", "part", "state"]);
    for it in nodes.iter().filter(|it| old.contains(&it.node) || new.contains(&it.node)) {
        let part = part(old.contains(&it.node), new.contains(&it.node));
        table.add_row([it.node.0.to_string(), part.into(), state(it)]);
    }
    if json {
        print_json(&json!({ "nodes": old, "next": new }));
    } else {
        outln!("{table}");
    }
    Ok(Exit::Done)
}

pub(crate) async fn keyspaces(
    store: &Client,
    command: Keyspaces,
    json: bool,
) -> Result<Exit, Error> {
    match command {
        Keyspaces::Create { name, n, last_writer_wins, ttl } => {
            let conflicts =
                if last_writer_wins { Conflicts::LastWriterWins } else { Conflicts::Siblings };
            let keyspace = Keyspace { name, n, conflicts };
            match ttl {
                Some(ttl) => store.create_expiring(&keyspace, ttl).await?,
                None => store.create(&keyspace).await?,
            }
        }
        Keyspaces::Drop { name, absent } => match store.drop_keyspace(&name).await {
            Err(Error::Invalid(_)) if store.status().await?.ring.keyspace(&name).is_none() => {
                if !absent.if_exists {
                    let what = format!("there is no keyspace {name:?}");
                    Failure::new(Exit::No, what).in_json(json).report();
                    return Ok(Exit::No);
                }
            }
            dropped => dropped?,
        },
        Keyspaces::List => {}
    }
    list_keyspaces(store, json).await
}

async fn list_keyspaces(store: &Client, json: bool) -> Result<Exit, Error> {
    let ring = store.until(|view| view.ring.epoch > 0).await?.ring;
    let ttls = store.default_ttls(ring.epoch).await?;
    if json {
        for keyspace in &ring.keyspaces {
            let mut fields = json!(keyspace);
            if let Some(ttl) = ttls.get(&keyspace.name) {
                fields["ttl_ms"] = json!(ttl.as_millis() as u64);
            }
            print_json(&fields);
        }
        return Ok(Exit::Done);
    }

    // Scripts may read this table, so the last column appears only where expiry is used.
    let columns = if ttls.is_empty() { 3 } else { 4 };
    let mut table = table(&["keyspace", "n", "conflicts", "ttl"][..columns]);
    for Keyspace { name, n, conflicts } in &ring.keyspaces {
        let nodes = ring.next.len();
        let n = if nodes < usize::from(*n) {
            format!("{nodes}, and {n} with more nodes")
        } else {
            n.to_string()
        };
        let ttl = match ttls.get(name) {
            Some(ttl) if ttl.subsec_millis() > 0 => format!("{}ms", ttl.as_millis()),
            Some(ttl) => crate::keys::as_ttl(ttl.as_secs()),
            None => "never".into(),
        };
        table.add_row(&[name, &*n, json!(conflicts).as_str().unwrap_or_default(), &ttl][..columns]);
    }
    outln!("{table}");
    Ok(Exit::Done)
}
