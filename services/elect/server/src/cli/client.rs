//! `synod elect status`, `handover` and `replace`.

use crate::control::{self, ControlError, MemberStatus, Status};
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::output::{print_json, table};
use synod_cli::{block_on, outln, state};

use crate::cli::args::Request;
use crate::cli::state_name;

pub(crate) fn run(request: &Request) -> Result<Exit> {
    let (Request::Status { at } | Request::Handover { at, .. } | Request::Replace { at, .. }) =
        request;
    let default_dir = || state::find(&state_name(at.id.expect("--dir or --id is required")));
    let dir = at.dir.clone().map_or_else(default_dir, Ok).map_err(|why| why.in_json(at.json))?;
    let status = block_on(async {
        let answer = match request {
            Request::Status { .. } => control::status(&dir).await,
            Request::Handover { to, .. } => control::handover(&dir, *to).await,
            Request::Replace { node: (id, address), incarnation, .. } => {
                control::replace(&dir, *id, address, *incarnation).await
            }
        };
        answer.map_err(|error| failure(&error).in_json(at.json))
    })?;

    match request {
        _ if at.json => print_json(&serde_json::json!(status)),
        Request::Status { .. } => print_status(&status),
        Request::Handover { .. } => outln!("{}", describe_leader(&status)),
        Request::Replace { node: (id, address), .. } => outln!("node {id} votes, at {address}"),
    }
    Ok(Exit::Done)
}

fn describe_leader(status: &Status) -> String {
    match status.leader.zip(status.epoch) {
        Some((leader, epoch)) => format!("node {leader} leads, epoch {epoch}"),
        None => "no leader is known".to_owned(),
    }
}

fn print_status(status: &Status) {
    let activity = match (status.active, status.stopping) {
        (false, _) => String::new(),
        (true, true) => " and is stopping its work".to_owned(),
        (true, false) if status.addresses.is_empty() => " and is active".to_owned(),
        (true, false) => format!(" and is active on {}", status.addresses.join(", ")),
    };
    outln!("{}", describe_leader(status));
    let is_unable = |member: &MemberStatus| {
        member.health.as_deref() == Some("sick") || member.priority == Some(0)
    };
    if status.members.iter().any(|member| Some(member.node) == status.leader && is_unable(member)) {
        outln!(
            "the leader is sick or has priority 0, so nothing runs until another node takes over"
        );
    }
    outln!("this is node {}, which uses {}{activity}", status.node, status.algorithm);
    if let Some(problem) = &status.problem {
        outln!("this node is sick: {problem}");
    }
    if let Some(incarnation) = &status.awaits_admission {
        outln!("this node waits for `synod elect replace` with --incarnation {incarnation}");
    }

    let mut rows = table(&["node", "address", "connected", "votes", "health", "priority"]);
    for MemberStatus { node, address, connected, votes, health, priority, .. } in &status.members {
        let flag = |flag: &Option<bool>| flag.map(|yes| if yes { "yes" } else { "no" }.to_owned());
        let priority = priority.map(|priority| priority.to_string());
        let known = [flag(connected), flag(votes), health.clone(), priority];
        let cells = known.map(|cell| cell.unwrap_or_else(|| "-".to_owned()));
        rows.add_row([node.to_string(), address.clone()].into_iter().chain(cells));
    }
    outln!("{rows}");
}

fn failure(error: &ControlError) -> Failure {
    let exit = match error {
        ControlError::Unreachable(_) => Exit::Unreachable,
        ControlError::Invalid(_) => Exit::Usage,
        ControlError::Refused(_) => Exit::NotDone,
        _ => Exit::Unknown,
    };
    Failure::new(exit, error)
}
