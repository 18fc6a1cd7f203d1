//! Runs a node of the replicated SQLite, or calls one.

use std::error::Error;
use std::time::Duration;

use replicated_sqlite::{Sqlite, Statement};
use synod_sdk::Cluster;
use synod_sdk::replicate::{Client, Config, Node};

const USAGE: &str = "usage: replicated-sqlite ADDRESS,... (found ID DIR | serve|join ID DIR [SNAPSHOT_EVERY] | add ADDRESS | write SQL... | read SQL)";

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    let words = Vec::from_iter(arguments.iter().map(String::as_str));
    let (addresses, words) = words.split_first().ok_or(USAGE)?;
    let cluster = Cluster::new(addresses.split(',')).with_timeout(Duration::from_secs(600));
    let client = Client::<Sqlite>::new("sqlite", &cluster);
    let statement = |text: &&str| Statement(text.to_string(), Vec::new());
    let config = |id, dir: &str| Config::new("sqlite", id, (1..).zip(addresses.split(',')), dir);

    let rows = match words {
        ["found", id, dir] => return Ok(Node::found(&config(id.parse()?, dir))?),
        [how @ ("serve" | "join"), id, dir, rest @ ..] => {
            let mut config = config(id.parse()?, dir);
            config.joins = *how == "join";
            config.snapshot_every =
                rest.first().map_or(Ok(config.snapshot_every), |entries| entries.parse())?;
            return Err(Node::start_on_disk::<Sqlite>(&config)?.failed().await.into());
        }
        ["add", address] => return Ok(client.add_member(address).await?),
        ["write", texts @ ..] => client.write(texts.iter().map(statement).collect()).await??,
        ["read", text] => client.read(statement(text)).await??,
        _ => return Err(USAGE.into()),
    };
    rows.iter().for_each(|row| println!("{row:?}"));
    Ok(())
}
