//! Each test injects a fault into a healthy cluster. Exactly one check must report it.

use synod_http::status::{Log, Member, Peer, ServiceStatus, Status, TlsStatus};
use synod_lifecycle::Problem;

use super::*;

fn metrics(slow_syncs: u64, free_bytes: u64) -> String {
    let quick = 1_000 - slow_syncs;
    format!(
        "synod_log_sync_seconds_count 1000\nsynod_log_sync_seconds_bucket{{le=\"0.04096\"}} 500\n\
         synod_log_sync_seconds_bucket{{le=\"0.08192\"}} {quick}\nsynod_disk_free_bytes {free_bytes}\n"
    )
}

fn service(ready: bool, commit: u64, applied: u64) -> ServiceStatus {
    let log = Log { leader: Some(1), term: 1, commit, applied, ..Log::default() };
    ServiceStatus { log, ready, ..ServiceStatus::default() }
}

fn healthy() -> Examined {
    let mut examined = Examined::default();
    for node in 1..=3 {
        let peer = |node| Peer { node, connected: true, ..Peer::default() };
        let peers = (1..=3).filter(|other| *other != node).map(peer).collect();
        let service = service(true, 900, 890);
        let services = [("kv".to_owned(), service.clone()), ("queue".to_owned(), service)].into();
        let status = Status { node, peers, services, ..Status::default() };
        examined.survey.nodes.push(Node { status, ..Node::default() });
        examined.survey.members.push(Member { node, ..Member::default() });
        let machine =
            Machine { open_files: Some(40), max_open_files: Some(16_384), ..Machine::default() };
        // Slow answers are no sign of a wrong clock.
        let ahead_ms = (-2_000 * node as i64, 2_000 * node as i64);
        examined.hosts.push(Host { node, machine, ahead_ms, metrics: metrics(10, 1 << 40) });
    }
    examined
}

fn found(inject: fn(&mut Examined)) -> Vec<String> {
    let mut examined = healthy();
    inject(&mut examined);
    let found = CHECKS.iter().flat_map(|(name, check)| {
        check(&examined)
            .into_iter()
            .map(move |finding| format!("{:?} {name}: {}", finding.level, finding.what))
    });
    found.collect()
}

fn third(examined: &mut Examined) -> &mut Status {
    &mut examined.survey.nodes[2].status
}

fn stop_third(examined: &mut Examined) {
    examined.survey.nodes.pop();
    examined.survey.nodes.iter_mut().for_each(|node| node.status.peers[1].connected = false);
}

#[test]
fn an_election_during_the_examination_is_reported() {
    fn elect(examined: &mut Examined, leader: Option<u64>, term: u64) {
        let mut after = third(examined).clone();
        let log = Log { leader, term, ..Log::default() };
        after.services.insert("queue".into(), ServiceStatus { log, ..ServiceStatus::default() });
        examined.elections = elections::between(third(examined), &after);
    }

    let warning =
        ["Warning leaders: queue had an election meanwhile, so its problems may be missing here"];
    assert_eq!(found(|examined| elect(examined, Some(1), 1)), [""; 0]);
    assert_eq!(found(|examined| elect(examined, None, 1)), warning);
    assert_eq!(found(|examined| elect(examined, Some(2), 2)), warning);
    assert_eq!(found(|examined| elect(examined, Some(1), 2)), warning);
}

#[test]
fn faults_of_a_cluster_are_found() {
    assert_eq!(found(|_| ()), [""; 0]);
    assert_eq!(
        found(|examined| examined.survey.members[2].incarnation = Some("other".into())),
        ["Problem members: node 3 is refused: its directory is not the one that was admitted"]
    );
    assert_eq!(
        found(|examined| third(examined).services.retain(|name, _| name == "kv")),
        ["Warning members: node 3 takes no part in the service queue"]
    );
    assert_eq!(
        found(|examined| examined.survey.members.truncate(2)),
        [
            "Warning members: node 3 is running but is not a member",
            "Warning members: 2 voters survive no more failures than 1"
        ]
    );
    assert_eq!(
        found(|examined| third(examined).peers[0].connected = false),
        ["Problem links: nodes 1 and 3 are running but not connected"]
    );
    assert_eq!(
        found(|examined| third(examined).peers[1].doubled = true),
        ["Problem links: two processes run as node 2: its directory was copied"]
    );
    let lags = |examined: &mut Examined| {
        third(examined).reason = Some("catching up".into());
        third(examined).services.insert("kv".into(), service(false, 200, 100));
    };
    assert_eq!(found(lags), ["Problem lag: node 3 lacks 800 entries of kv: catching up"]);
    assert!(
        found(|examined| third(examined).version = "9".into()).concat().ends_with("node 3 runs 9")
    );
}

#[test]
fn a_node_that_is_down_is_a_problem_unless_it_announced_a_restart() {
    assert!(found(stop_third).concat().starts_with("Problem members: node 3"));
    let restart_third = |examined: &mut Examined| {
        stop_third(examined);
        let mut health = NodeHealth::default();
        health.cluster.restarting.insert(NodeId(3), 7);
        examined.healths.push((1, Ok(health)));
    };
    assert_eq!(found(restart_third), ["Warning members: node 3 is down for a planned restart"]);
}

#[test]
fn faults_of_certificates_are_found() {
    fn secure(examined: &mut Examined) -> &mut TlsStatus {
        let tls = TlsStatus { mode: "require".into(), revoked: 2, ..TlsStatus::default() };
        examined.survey.nodes.iter_mut().for_each(|node| node.status.tls = Some(tls.clone()));
        third(examined).tls.as_mut().unwrap()
    }
    assert_eq!(found(|examined| secure(examined).revoked = 2), [""; 0]);
    assert_eq!(
        found(|examined| secure(examined).mode = "accept".into()),
        ["Warning certificates: node 3 accepts connections without TLS"]
    );
    assert_eq!(
        found(|examined| secure(examined).problems.push(Problem::warning("expiry", "soon", ""))),
        ["Warning certificates: node 3: soon"]
    );
    assert_eq!(
        found(|examined| secure(examined).revoked = 1),
        ["Problem certificates: node 3 knows of 1 revoked certificates, another of 2"]
    );
}

#[test]
fn faults_of_a_machine_are_found() {
    assert_eq!(
        found(|examined| examined.hosts[2].metrics = metrics(30, 1 << 40)),
        ["Warning sync time: node 3: 3 % of its syncs took more than 82 ms"]
    );
    assert_eq!(
        found(|examined| examined.hosts[2].metrics = metrics(0, 1 << 29)),
        ["Warning free disk: node 3 has 512.00 MiB free"]
    );
    assert_eq!(
        found(|examined| third(examined).disk = "low".into()),
        ["Problem free disk: node 3 has 1.00 TiB free, and refuses writes"]
    );
    assert_eq!(
        found(|examined| examined.hosts[2].machine.open_files = Some(15_000)),
        ["Warning open files: node 3 has 15000 files open, and may have 16384"]
    );
    assert_eq!(
        found(|examined| examined.hosts[2].ahead_ms = (3_000, 3_001)),
        ["Warning clocks: the clock of node 3 is 1000 ms ahead of that of node 1"]
    );
}

#[test]
fn a_blocked_port_is_found_unless_its_node_is_down() {
    fn block(examined: &mut Examined) {
        let port = json!({ "node": 3, "port": "http", "address": "c:7301", "error": "timed out" });
        let port: Unreachable = serde_json::from_value(port).unwrap();
        examined.unreachable = vec![(1, port.clone()), (2, port)];
    }
    assert_eq!(
        found(block),
        [
            "Problem connections: the `http` port of node 3, c:7301, cannot be reached from node 1, 2: timed out"
        ]
    );
    let down = found(|examined| {
        block(examined);
        examined.survey.nodes.pop();
        examined
            .survey
            .nodes
            .iter_mut()
            .for_each(|node| node.status.peers.retain(|peer| peer.node != 3));
    });
    assert!(down.len() == 1 && down[0].starts_with("Problem members"), "{down:?}");
}

#[test]
fn a_port_that_only_this_machine_misses_is_a_warning_unless_its_certificate_is_refused() {
    fn disk(is_refused: bool) -> Unreachable {
        let port = json!({ "node": 0, "port": "disk 7", "address": "d:7400", "error": "why" });
        let mut port: Unreachable = serde_json::from_value(port).unwrap();
        (port.is_outside, port.is_refused) = (true, is_refused);
        port
    }
    let what = "connections: a client on this machine cannot use the port of disk 7, d:7400: why";
    let blocked = found(|examined| examined.unreachable_here = vec![disk(false)]);
    assert_eq!(blocked, [format!("Warning {what}")]);
    let refused = found(|examined| examined.unreachable_here = vec![disk(true)]);
    assert_eq!(refused, [format!("Problem {what}")]);

    let everywhere = found(|examined| {
        examined.unreachable = vec![(1, disk(false))];
        examined.unreachable_here = vec![disk(false)];
    });
    assert!(everywhere.len() == 1 && everywhere[0].contains("from node 1"), "{everywhere:?}");
}

#[test]
fn a_problem_that_several_nodes_report_is_shown_once_with_its_files() {
    let lost = Problem::error("lost", "1 file is lost", "restore it").affecting(1, ["/a"]);
    let mut health = NodeHealth::default();
    health.services.entry("fs".into()).or_default().health.problems.push(lost);
    let healths = vec![(1, Ok(health.clone())), (2, Ok(health)), (3, Err("404".into()))];
    let examined = Examined { healths, ..Examined::default() };
    let checks = services::problems(&examined);
    assert!(
        matches!(&checks["fs"][..], [lost] if lost.is_problem() && lost.what == "1 file is lost: /a")
    );
    assert!(checks["cluster"][0].what.starts_with("node 3 does not report"));
}

/// A cluster whose services report two effects of a missing node, and a problem that is none.
fn with_troubled_services() -> Examined {
    let mut health = NodeHealth::default();
    for (service, problem) in [
        ("fs", Problem::error("chunks_lost", "a file is lost", "restore it")),
        ("store", Problem::warning("repair_blocked", "repair is blocked", "fix the node")),
        ("tasks", Problem::warning("apps_failing", "an app fails", "read its log")),
    ] {
        health.services.entry(service.into()).or_default().health.problems.push(problem);
    }
    Examined { healths: vec![(1, Ok(health))], ..healthy() }
}

/// The lines that start a finding, and are not indented below another.
fn headlines(examined: &Examined) -> Vec<String> {
    let mut lines = Report::new(examined, &[]).lines();
    lines.retain(|line| !line.starts_with([' ', 'o']));
    lines
}

#[test]
fn a_dead_node_is_one_finding_with_its_effects_below_it() {
    let mut examined = with_troubled_services();
    assert_eq!(headlines(&examined).len(), 3);

    stop_third(&mut examined);
    let report = Report::new(&examined, &[]);
    let lines = report.lines();
    assert_eq!(headlines(&examined), [lines[0].as_str(), "warning  tasks: an app fails"]);
    assert!(lines[0].starts_with("PROBLEM  members: node 3"));
    assert_eq!(
        Vec::from_iter(lines[2..7].iter().map(|line| line.trim())),
        [
            "probable effects:",
            "PROBLEM  fs: a file is lost",
            "restore it",
            "warning  store: repair is blocked",
            "ok       leaders"
        ]
    );
    assert!(!lines.contains(&"ok       fs".to_owned()));

    // Programs still find each finding under its own check.
    let lost = json!({
        "level": "problem", "what": "a file is lost", "advice": "restore it",
        "service": "fs", "kind": "chunks_lost", "cause": "node_down",
    });
    assert_eq!(json!(report.checks[CHECKS.len()]), json!({ "check": "fs", "findings": [lost] }));
}

#[test]
fn a_problem_is_never_the_effect_of_a_warning() {
    let mut examined = with_troubled_services();
    stop_third(&mut examined);
    let health = examined.healths[0].1.as_mut().unwrap();
    health.cluster.restarting.insert(NodeId(3), 7);
    assert_eq!(
        headlines(&examined),
        [
            "warning  members: node 3 is down for a planned restart",
            "PROBLEM  fs: a file is lost",
            "warning  tasks: an app fails"
        ]
    );
}
