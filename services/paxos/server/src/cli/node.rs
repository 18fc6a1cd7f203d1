//! `synod paxos node`: one node, until a signal or a failure stops it.

use crate::{Config, Node};
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::interrupt::stop_signal;
use synod_cli::output::{make_nonblocking, print_json, start_logging};
use synod_cli::{LogFormat, block_on, outln};
use synod_cluster::processes::die_with;
use synod_runtime::StopReason;

use super::{NodeArgs, failure};

pub(super) fn run(args: &NodeArgs, log_format: LogFormat) -> Result<Exit> {
    if let Some(parent) = args.parent {
        die_with(parent)?;
    }
    start_logging(log_format, "info")?;
    make_nonblocking()?;
    block_on(serve(args)).map_err(|failure| failure.in_json(args.show.json))
}

async fn serve(args: &NodeArgs) -> Result<Exit> {
    args.access.install()?;
    let stop_request = stop_signal()?;
    let mut config = Config::new(args.id, args.peers.find()?, &args.dir);
    config.learning = args.show.learning;
    let (node, mut seen) = Node::start(&config).await.map_err(failure)?;
    let address = config.peers.address(args.id)?;
    let (json, mut since) = (args.show.json, args.since_us);
    let showing = tokio::spawn(async move {
        while let Some(seen) = seen.recv().await {
            let since = *since.get_or_insert(seen.at_us);
            if json {
                print_json(&seen.json());
            } else if !seen.is_question() {
                outln!("{}", seen.line(since));
            }
        }
    });
    let serving = async {
        tracing::info!(node = args.id, pid = std::process::id(), %address, "serving");
        node.stopped().await
    };
    let reason = tokio::select! {
        // The first branch installs the signal handlers, before the node reports anything.
        biased;
        signal = stop_request => {
            signal?;
            node.shutdown().await
        }
        reason = serving => reason,
    };
    showing.abort();
    match reason {
        StopReason::Shutdown => Ok(Exit::Done),
        StopReason::Damaged(what) | StopReason::Fatal(what) => {
            let what = format!("{what}; the node stopped; nothing that was acknowledged is lost");
            Err(Failure::new(Exit::Fatal, what))
        }
    }
}
