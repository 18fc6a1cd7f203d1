//! `synod paxos status`: what each node has promised, has accepted and knows.

use crate::console;
use crate::seen::{ballot_json, proposal_json, value_json};
use serde_json::json;
use synod_cli::exit::{Exit, Result};
use synod_cli::output::{print_json, table};
use synod_cli::{note, outln};

use super::{StatusArgs, unreachable};

pub(super) async fn run(args: StatusArgs) -> Result<Exit> {
    let mut statuses = Vec::new();
    for (node, address) in &args.peers.find()?.addresses {
        let answer = console::status(*address).await;
        if let Some(Err(why)) = &answer {
            note!("node {} refuses: {why}", node.0);
        }
        statuses.push((node.0, answer.and_then(std::result::Result::ok)));
    }
    if statuses.iter().all(|(_, status)| status.is_none()) {
        return Err(unreachable("no node can be reached").in_json(args.json));
    }
    if args.json {
        for (node, status) in statuses {
            print_json(&match status {
                None => json!({ "node": node, "reachable": false }),
                Some(status) => json!({
                    "node": node,
                    "reachable": true,
                    "chosen": status.chosen.as_ref().map(value_json),
                    "promised": status.promised.map(ballot_json),
                    "accepted": status.accepted.as_ref().map(proposal_json),
                }),
            });
        }
        return Ok(Exit::Done);
    }
    let mut table = table(&["node", "state"]);
    for (node, status) in statuses {
        let words = status.map_or_else(|| "unreachable".to_owned(), |status| status.words);
        table.add_row([node.to_string(), words]);
    }
    outln!("{table}");
    Ok(Exit::Done)
}
