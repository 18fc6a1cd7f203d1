//! `synod paxos propose`: hands a value to a node, and shows what that node does with it.

use std::io::ErrorKind;
use std::time::Duration;

use crate::Value;
use crate::console::{Answer, Question, ask_any};
use crate::seen::value_json;
use serde_json::json;
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::output::print_json;
use synod_cli::{note, outln};
use synod_engine::NodeId;
use synod_net::control::Channel;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use super::{ProposeArgs, unreachable};

/// Time without any answer after which a hint about `paxos up` is printed.
const HINT_DELAY: Duration = Duration::from_secs(2);

pub(super) async fn run(args: ProposeArgs) -> Result<Exit> {
    let peers = args.peers.find()?;
    let nodes = match args.node {
        Some(node) => [(NodeId(node), peers.address(node)?)].into(),
        None => peers.addresses,
    };
    let value = Value(args.value.clone().into_bytes().into());
    let (node, channel) = ask_any(nodes, &Question::Propose(value.clone()))
        .await
        .map_err(|error| unreachable(&error.to_string()))?;
    let limit = Duration::from_millis(args.timeout_ms);
    let chosen = match timeout(limit, follow(channel, args.json)).await {
        Ok(chosen) => chosen?,
        Err(_) => {
            let what = format!(
                "node {} did not learn the outcome within {} ms: the value may or may not be chosen \
                 later; ask again, and see with `synod paxos status` whether a majority of the nodes runs; \
                 `synod paxos up` starts three",
                node.0, args.timeout_ms
            );
            return Err(Failure::new(Exit::Unknown, what));
        }
    };
    let is_own = chosen == value;
    if args.json {
        print_json(&json!({ "event": "outcome", "value": value_json(&chosen), "own": is_own }));
    } else {
        let green = anstyle::AnsiColor::Green.on_default().bold();
        let word = if is_own { "your value" } else { "another value, before yours" };
        let text = String::from_utf8_lossy(&chosen.0);
        outln!("\nchosen: {green}{text}{green:#} ({word})");
    }
    Ok(if is_own { Exit::Done } else { Exit::No })
}

/// Prints the node's events until it knows the chosen value.
async fn follow(mut channel: Channel<TcpStream>, json: bool) -> Result<Value> {
    // The cache of `synod up` has the same default ports. It accepts the request, and never answers.
    let hint = tokio::spawn(async {
        sleep(HINT_DELAY).await;
        note!(
            "no answer yet; if another service has this port, start nodes with `synod paxos up \
             --port PORT`"
        );
    });

    let mut since = None;
    loop {
        let answer = channel.receive().await.map_err(|error| match error.kind() {
            ErrorKind::UnexpectedEof => lost("it closed the connection"),
            _ => lost(error),
        })?;
        hint.abort();
        match answer {
            Answer::Seen(seen) => {
                let since = *since.get_or_insert(seen.at_us);
                if json { print_json(&seen.json()) } else { outln!("{}", seen.line(since)) }
            }
            Answer::Chosen(value) => return Ok(value),
            Answer::Refused(why) => {
                let what = format!("the node refuses: {why}");
                return Err(Failure::new(Exit::NotDone, what));
            }
            Answer::Status(_) => return Err(lost("it sent an unexpected reply")),
        }
    }
}

fn lost(why: impl std::fmt::Display) -> Failure {
    let what = format!(
        "the node was lost ({why}): the value may or may not be chosen; propose again, at another \
         node if this one is down"
    );
    Failure::new(Exit::Unknown, what)
}
