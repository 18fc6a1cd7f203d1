//! Basic Paxos: a value is chosen, but the nodes crash before any of them knows that. A second
//! proposer finds the value in phase 1, and must give up its own.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use serde_json::Value;
use synod_cli::exit::{Exit, Result};
use synod_cluster::config::resolve;
use synod_paxos::basic::Message;
use synod_trace::Moment;

use super::{ForReal, Story};
use crate::demo::{Demo, cannot, list, nodes};
use crate::event::Event;
use crate::sandbox::Process;
use crate::udp_proxy::UdpProxy;

pub(super) const STORY: Story = Story {
    problem: "Three nodes must choose one value. A value is chosen once a majority has accepted it, \
              and must never change, even if a crash hides that from everybody. Ballot 3.n2 is attempt 3, \
              by node 2.",
    play,
    for_real: ForReal::Terminals(&["synod paxos up", "synod paxos propose red"]),
    child: None,
};

fn play(demo: &Demo) -> Result<()> {
    let addresses = demo.addresses(6)?;
    let addresses =
        addresses.iter().map(|text| resolve(text)).collect::<std::result::Result<Vec<_>, _>>()?;
    let (servers, fronts) = addresses.split_at(3);
    let proxy = UdpProxy::start(servers.to_vec(), fronts).map_err(cannot("start a proxy"))?;
    demo.retain(proxy.clone());
    let start_node = |node: u64| {
        // The node listens at its own address, and reaches the others through the proxy.
        let mut known = fronts.to_vec();
        known[node as usize - 1] = servers[node as usize - 1];
        serve(demo, node, &peers_flag(&known))
    };
    let peers = peers_flag(servers);
    let propose = |value: &str, node: u64| {
        demo.start(&format!("paxos propose {value} --node {node} --timeout 50s --json {peers}"))
    };

    demo.step(
        "Start nodes 2 and 3. Propose red at node 2. Cut their link in phase 2, and kill both.",
    )?;
    cut_after_accept(&proxy);
    let first = [start_node(2)?, start_node(3)?];
    let red = propose("red", 2)?;
    demo.wait_for("a majority to accept", || Ok(chosen_proposal(&demo.events(Moment(0)))))?;
    first.iter().for_each(Process::kill);
    let events = demo.events(Moment(0));
    let is_known = events.iter().any(|event| event.fields["event"] == "chosen");
    let is_unanswered = demo.finish(&red)?.is_exit(Exit::Unknown);
    demo.require(is_unanswered && !is_known, "a node learned the outcome before the kill")?;
    let (proposal, acceptors) = chosen_proposal(&events).expect("the events only grow");
    narrate_phases(demo, &events, &proposal);
    demo.narrate(format!(
        "It is accepted by {}, a majority, so it is chosen. But their reports to each other are \
         lost. No node knows the outcome, nor does the client.",
        nodes(acceptors)
    ));

    demo.step("Start node 1, which has never seen red, and propose blue there. Restart node 3.")?;
    let since = demo.now();
    proxy.heal();
    start_node(1)?;
    let blue = propose("blue", 1)?;
    // Without a client's value, node 1 would soon find red by a ballot of its own.
    let is_request = |event: &Event| is(event, "heard", "request").then_some(());
    demo.wait_for_event("node 1 to get the request", since, is_request)?;
    start_node(3)?;
    let outcome = demo.finish(&blue)?.json_lines().pop().unwrap_or_default();
    let proposal = demo.wait_for_event("a proposal", since, |event| {
        is(event, "heard", "accept").then(|| event.fields["proposal"].clone())
    })?;
    narrate_phases(demo, &demo.events(since), &proposal);
    demo.narrate(
        "The rule: a proposer must adopt the value of the highest ballot that the promises report. \
         Any two majorities share a node, so a chosen value is always reported.",
    );
    demo.check_eq(&text(&proposal["value"]), &"red", "the second proposer gives up blue for red")?;
    demo.check_eq(&text(&outcome["value"]), &"red", "the client that proposed blue gets red")?;

    demo.step("Restart node 2.")?;
    start_node(2)?;
    let known = demo.wait_for("all nodes to learn the outcome", || {
        let all = demo.try_run(&format!("paxos status --json {peers}"))?.json_lines();
        let known = Vec::from_iter(all.iter().filter_map(|status| status["chosen"].as_str()));
        Ok((known.len() == 3).then(|| list(known)))
    })?;
    demo.check_eq(&known, &list(["red"; 3]), "all three nodes know that red is chosen")?;

    demo.suggest(format!("paxos status {peers}"));
    demo.suggest(format!("paxos propose green {peers}"));
    Ok(())
}

/// Lets node 2's Accept reach node 3, and nothing after it.
fn cut_after_accept(proxy: &UdpProxy) {
    proxy.cut(1, 2);
    proxy.cut(1, 3);
    let request = synod_codec::to_vec(&Message::Request { value: "red".into() });
    let mut is_cut = false;
    proxy.filter(move |_, datagram| {
        let has = |bytes: &[u8]| datagram.windows(bytes.len()).any(|window| window == bytes);
        // A slow node 2 would pass the client's request on, and make node 3 a second proposer.
        let passes = !is_cut && !has(&request);
        is_cut |= passes && has(b"red");
        passes
    });
}

fn peers_flag(addresses: &[SocketAddr]) -> String {
    let peers = (1..).zip(addresses).map(|(node, address)| format!("{node}={address}"));
    format!("--peers {}", Vec::from_iter(peers).join(","))
}

fn serve(demo: &Demo, node: u64, peers: &str) -> Result<Process> {
    let line = format!("paxos node --id {node} --dir node{node} --json {peers}");
    let since = demo.now();
    let process = demo.serve(node, &line)?;
    let is_serving = |event: &Event| (event.node == node && event.text == "serving").then_some(());
    demo.wait_for_event("a node to start", since, is_serving)?;
    Ok(process)
}

/// The proposal with the highest ballot that a majority has accepted, and its acceptors.
fn chosen_proposal(events: &[Event]) -> Option<(Value, Vec<u64>)> {
    // An acceptor sends `Accepted` only once the acceptance is on its disk.
    let reports = Vec::from_iter(events.iter().filter(|event| is(event, "said", "accepted")));
    let proposals = reports.iter().map(|report| &report.fields["proposal"]);
    let with_acceptors = proposals.map(|proposal| {
        let has_accepted = |node: &u64| {
            reports.iter().any(|one| one.node == *node && one.fields["proposal"] == *proposal)
        };
        (proposal.clone(), Vec::from_iter((1..=3).filter(has_accepted)))
    });
    let chosen = with_acceptors.filter(|(_, acceptors)| acceptors.len() >= 2);
    chosen.max_by_key(|(proposal, _)| proposal["ballot"]["round"].as_u64())
}

fn narrate_phases(demo: &Demo, events: &[Event], proposal: &Value) {
    let ballot = &proposal["ballot"];
    let promises = events.iter().filter(|event| is(event, "heard", "promise"));
    let promises = promises.map(|event| &event.fields).filter(|one| one["ballot"] == *ballot);
    let reports = BTreeMap::from_iter(promises.map(|promise| {
        let report = match &promise["accepted"] {
            Value::Null => "nothing".to_owned(),
            earlier => {
                format!("{}, in ballot {}", text(&earlier["value"]), name(&earlier["ballot"]))
            }
        };
        (promise["from"].to_string(), report)
    }));

    let proposer = &ballot["proposer"];
    demo.narrate(format!(
        "Phase 1: node {proposer} asks for promises to refuse all ballots below {}.",
        name(ballot)
    ));
    demo.table(["promise from node", "has accepted so far"], reports.into_iter().map(Into::into));
    demo.narrate(format!(
        "Phase 2: node {proposer} asks all to accept {}.",
        text(&proposal["value"])
    ));
}

/// Whether a node has sent (`said`) or received (`heard`) a message of this kind.
fn is(event: &Event, direction: &str, message: &str) -> bool {
    event.fields["event"] == direction && event.fields["message"] == message
}

/// A ballot as `synod paxos` prints it: its round, and its proposer.
fn name(ballot: &Value) -> String {
    format!("{}.n{}", ballot["round"], ballot["proposer"])
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
