//! The four-letter words, in the formats that monitoring tools parse.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::sync::atomic::Ordering::Relaxed;

use rustix::process::{Resource, getrlimit};
use serde_json::{Value, json};
use synod_consensus::Role;
use synod_rights::{CLUSTER, Kind, Names};
use synod_zookeeper_core::ensemble::Ensemble;
use synod_zookeeper_core::{Counters, Mode};

use crate::NAME;
use crate::access::Access;
use crate::host::{Facts, Host};
use crate::replica::Inner;

/// The words that show no path and change nothing.
pub(crate) const HARMLESS: [&str; 9] =
    ["ruok", "isro", "srvr", "stat", "mntr", "conf", "envi", "cons", "wchs"];
const PRIVILEGED: [&str; 4] = ["dump", "wchc", "wchp", "srst"];
/// ZooKeeper's other words.
const UNSUPPORTED: [&str; 5] = ["crst", "dirs", "gtmk", "hash", "stmk"];

/// The release whose protocol is served. Parsers also demand a date.
pub(crate) const VERSION: &str =
    concat!("3.8.0-synod-", env!("CARGO_PKG_VERSION"), ", built on 01/01/1970 00:00 UTC");
pub(crate) const NOT_SERVING: &str = "This ZooKeeper instance is not currently serving requests";

pub(crate) fn is_served(word: &str) -> bool {
    HARMLESS.contains(&word) || PRIVILEGED.contains(&word)
}

pub(crate) fn is_listed(host: &Host, word: &str) -> bool {
    host.settings.words.iter().any(|listed| listed == word || listed == "*")
}

/// The answer to a word. `None` if it is none.
pub(crate) fn answer(host: &Host, word: &str, access: &Access<'_>) -> Option<String> {
    if !is_served(word) {
        return UNSUPPORTED.contains(&word).then(|| format!("{word} is not supported by synod.\n"));
    }
    // `zkServer.sh status` needs the first, and clients in read-only mode the second.
    let is_needed = word == "srvr" || word == "isro" && host.settings.read_only_mode;
    if !is_needed && !is_listed(host, word) {
        return Some(format!("{word} is not executed because it is not in the whitelist.\n"));
    }
    let need = match word {
        "ruok" | "isro" => return Some(run(host, word)),
        _ if !access.needs_checks() => return Some(run(host, word)),
        _ if PRIVILEGED.contains(&word) => Kind::Admin.on(NAME, Names::All),
        _ => Kind::Read.on(CLUSTER, Names::All),
    };
    if let Some(stranger) = access.stranger {
        return Some(format!("{stranger}\n"));
    }
    Some(match access.caller.as_ref().map(|caller| caller.may(need)) {
        Some(Ok(())) => run(host, word),
        Some(Err(denial)) => format!("{denial}\n"),
        None => format!("{}: {word} needs a certificate\n", synod_tls::DENIED),
    })
}

fn run(host: &Host, word: &str) -> String {
    let mode = *host.mode.borrow();
    let mut out = String::new();
    let written = match (word, mode) {
        ("ruok", _) => write!(out, "imok"),
        ("envi", _) => writeln!(out, "Environment:\nzookeeper.version={VERSION}"),
        ("isro", Mode::Closed) => write!(out, "null"),
        ("isro", Mode::ReadOnly) => write!(out, "ro"),
        ("isro", Mode::Serving) => write!(out, "rw"),
        (_, Mode::Closed) => writeln!(out, "{NOT_SERVING}"),
        ("mntr", _) => figures(host).into_iter().try_for_each(|(name, value)| {
            writeln!(
                out,
                "zk_{name}\t{}",
                value.as_str().map_or_else(|| value.to_string(), Into::into)
            )
        }),
        ("conf", _) => configuration(host, &mut out),
        ("srvr" | "stat", _) => summary(host, word == "stat", &mut out),
        ("cons", _) => connections(&host.shared.lock(), &mut out),
        ("srst", _) => {
            host.shared.lock().server.counters = Counters::default();
            writeln!(out, "Server stats reset.")
        }
        ("dump", _) => ephemerals(host, &mut out),
        _ => watches(host, word, &mut out),
    };
    written.expect("a string takes any text");
    out
}

/// The node's role, in ZooKeeper's words.
pub(crate) fn role(facts: &Facts) -> &'static str {
    let log = facts.shared.log().status().log;
    match *facts.mode.borrow() {
        Mode::Closed => "not serving",
        Mode::ReadOnly => "read-only",
        Mode::Serving if log.members.iter().len() == 1 => "standalone",
        Mode::Serving if log.role == Role::Leader => "leader",
        // Operators count on a follower's vote. A server that is being removed has none.
        Mode::Serving if !log.members.quorum().contains(log.node) => "observer",
        Mode::Serving => "follower",
    }
}

/// The values of `mntr`.
pub(crate) fn figures(facts: &Facts) -> Vec<(&'static str, Value)> {
    let (role, log) = (role(facts), facts.shared.log().status().log);
    let open_files = std::fs::read_dir("/proc/self/fd").map_or(0, Iterator::count);
    let Inner { server, clients } = &*facts.shared.lock();
    let (counters, state) = (server.counters, server.state());
    let queued = clients.keys().filter_map(|id| server.describe(*id)).map(|info| info.queued);
    let mean_ms =
        (1e4 * counters.total_latency_ms as f64 / counters.answered.max(1) as f64).round() / 1e4;
    let mut figures = vec![
        ("version", json!(VERSION)),
        ("server_state", json!(role)),
        ("avg_latency", json!(mean_ms)),
        ("max_latency", json!(counters.max_latency_ms)),
        ("min_latency", json!(counters.min_latency_ms)),
        ("packets_received", json!(counters.received)),
        ("packets_sent", json!(counters.answered)),
        ("num_alive_connections", json!(clients.len())),
        ("outstanding_requests", json!(queued.sum::<usize>())),
        ("znode_count", json!(state.tree.node_count())),
        ("watch_count", json!(server.watch_count())),
        ("ephemerals_count", json!(state.tree.ephemeral_count())),
        ("approximate_data_size", json!(state.tree.data_bytes())),
        ("open_file_descriptor_count", json!(open_files)),
        (
            "max_file_descriptor_count",
            json!(getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)),
        ),
        ("global_sessions", json!(state.sessions.len())),
        ("quorum_size", json!(log.members.quorum().iter().count())),
        ("uptime", json!(facts.shared.started.elapsed().as_millis() as u64)),
        // ZooKeeper's default provider of metrics puts `cnt` and `sum` first, and that for
        // Prometheus puts `count` and `sum` last. Tools read either form.
        ("election_time_count", json!(facts.elections.load(Relaxed))),
        ("cnt_election_time", json!(facts.elections.load(Relaxed))),
        // ZooKeeper's leader holds the syncs of all servers. Here each server holds its own.
        ("pending_syncs", json!(server.pending_syncs())),
    ];
    if let Some(io) = &facts.io {
        figures.extend([
            ("fsynctime_sum", json!(io.sync_us.get() as f64 / 1e3)),
            ("sum_fsynctime", json!(io.sync_us.get() / 1_000)),
            ("sum_snapshottime", json!(io.snapshot_us.get() / 1_000)),
            ("fsync_threshold_exceed_count", json!(io.slow_syncs.get())),
            ("snapshottime_sum", json!(io.snapshot_us.get() as f64 / 1e3)),
        ]);
    }
    if role == "leader" {
        let heard = || log.peers.iter().filter(|peer| peer.heard);
        let synced = || heard().filter(|peer| !peer.installs);
        let voters = synced().filter(|peer| log.members.quorum().contains(peer.node)).count();
        figures.extend([
            ("learners", json!(heard().count())),
            ("followers", json!(heard().count())),
            ("synced_followers", json!(voters)),
            ("synced_observers", json!(synced().count() - voters)),
        ]);
    }
    figures
}

fn summary(host: &Host, lists_clients: bool, out: &mut String) -> std::fmt::Result {
    let figures = Value::from_iter(figures(host));
    let (role, inner) = (role(host), host.shared.lock());
    writeln!(out, "Zookeeper version: {VERSION}")?;
    if role == "read-only" {
        writeln!(out, "READ-ONLY mode; serving only read-only clients")?;
    }
    if lists_clients {
        writeln!(out, "Clients:")?;
        connections(&inner, out)?;
    }
    let [min, mean, max] = ["min_latency", "avg_latency", "max_latency"].map(|name| &figures[name]);
    writeln!(out, "Latency min/avg/max: {min}/{mean}/{max}")?;
    writeln!(out, "Received: {}\nSent: {}", figures["packets_received"], figures["packets_sent"])?;
    writeln!(out, "Connections: {}", figures["num_alive_connections"])?;
    writeln!(out, "Outstanding: {}", figures["outstanding_requests"])?;
    writeln!(out, "Zxid: 0x{:x}\nMode: {role}", inner.server.state().zxid)?;
    writeln!(out, "Node count: {}", figures["znode_count"])
}

fn connections(Inner { server, clients }: &Inner, out: &mut String) -> std::fmt::Result {
    for (client, info) in
        clients.iter().filter_map(|(id, client)| Some((client, server.describe(*id)?)))
    {
        let (address, queued, received) = (client.address, info.queued, info.received);
        let sent = received.saturating_sub(queued as u64);
        let session = format!("sid=0x{:x},to={}", info.session, info.timeout_ms);
        writeln!(out, " /{address}[1](queued={queued},recved={received},sent={sent},{session})")?;
    }
    writeln!(out)
}

fn configuration(host: &Host, out: &mut String) -> std::fmt::Result {
    let port = |address: Option<&String>| {
        address.and_then(|address| address.rsplit(':').next()).unwrap_or("-1").to_owned()
    };
    let settings = &host.settings;
    writeln!(out, "clientPort={}", port(host.address().as_ref()))?;
    writeln!(out, "secureClientPort={}", port(settings.tls_listen.as_ref()))?;
    writeln!(out, "dataDir={0}\ndataLogDir={0}", host.file.dir.display())?;
    writeln!(out, "maxClientCnxns={}", settings.max_connections_per_address)?;
    writeln!(out, "minSessionTimeout={}", settings.min_session_timeout_ms)?;
    writeln!(out, "maxSessionTimeout={}", settings.max_session_timeout_ms)?;
    writeln!(out, "serverId={}", host.file.id)?;
    writeln!(out, "membership: \n{}", Ensemble::of(&host.shared.lock().server.state().tree))
}

fn ephemerals(host: &Host, out: &mut String) -> std::fmt::Result {
    let state = host.shared.lock().server.state().clone();
    let owns = |session: &&i64| state.tree.ephemerals_of(**session).next().is_some();
    let owners = Vec::from_iter(state.sessions.keys().filter(owns));
    writeln!(out, "SessionTracker dump:\nGlobal Sessions({}):", state.sessions.len())?;
    for (id, session) in &state.sessions {
        writeln!(out, "0x{id:x}\t{}ms", session.timeout_ms)?;
    }
    writeln!(out, "ephemeral nodes dump:\nSessions with Ephemerals ({}):", owners.len())?;
    for session in owners {
        writeln!(out, "0x{session:x}:")?;
        state.tree.ephemerals_of(*session).try_for_each(|path| writeln!(out, "\t{path}"))?;
    }
    Ok(())
}

/// `wchs` counts the watches, `wchc` lists them by session, and `wchp` by path.
fn watches(host: &Host, word: &str, out: &mut String) -> std::fmt::Result {
    let Inner { server, clients } = &*host.shared.lock();
    let all = clients.keys().filter_map(|id| Some((*id, server.describe(*id)?.session)));
    let all = all.flat_map(|(id, session)| server.watched_by(id).map(move |path| (session, path)));
    if word == "wchs" {
        let (sessions, paths): (BTreeSet<_>, BTreeSet<_>) = all.unzip();
        writeln!(out, "{} connections watching {} paths", sessions.len(), paths.len())?;
        return writeln!(out, "Total watches:{}", server.watch_count());
    }

    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for (session, path) in all {
        // A watch may have any text as its path.
        let (session, path) = (format!("0x{session:x}"), path.replace(char::is_control, "?"));
        let (heading, item) = if word == "wchc" { (session, path) } else { (path, session) };
        groups.entry(heading).or_default().push(item);
    }
    groups
        .iter()
        .try_for_each(|(heading, items)| writeln!(out, "{heading}\n\t{}", items.join("\n\t")))
}
