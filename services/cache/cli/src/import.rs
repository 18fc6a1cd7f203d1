//! `import`: copies the keys of a running Redis or Valkey, with `SCAN`, `DUMP` and `RESTORE`.

mod source;

use std::path::PathBuf;

use clap::Args;
use serde_json::json;
use synod_cache_client::{Client, Error, Outcome, reply};
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::output::print_json;
use synod_cli::{note, outln};
use synod_error::ErrorMessage;

use self::source::{Address, Source, SourceError, databases};
use crate::read_failure;

/// The number of databases of the durable mode.
const DATABASES: u64 = 16;
/// The size that the values of one round trip should have, and the most keys that it takes.
const BATCH_BYTES: usize = 4 << 20;
const MAX_BATCH_KEYS: usize = 256;
/// The number of refused keys that are named.
const NAMED_KEYS: u64 = 20;

#[derive(Args, Debug)]
pub(crate) struct ImportArgs {
    /// The server, or any node of a Redis Cluster: `redis://[[USER]:PASSWORD@]HOST[:PORT][/DATABASE]`,
    /// or `rediss://` for TLS. Without a database, all are copied
    url: String,
    /// Read the source's password from this file
    #[arg(long, value_name = "FILE")]
    source_password_file: Option<PathBuf>,
    /// The source's certificate authority, for `rediss://`
    #[arg(long, value_name = "FILE")]
    source_ca: Option<PathBuf>,
    /// A client certificate for the source
    #[arg(long, value_name = "FILE", requires_all = ["source_ca", "source_key"])]
    source_cert: Option<PathBuf>,
    /// The key of that certificate
    #[arg(long, value_name = "FILE", requires = "source_cert")]
    source_key: Option<PathBuf>,
    /// Import into databases that have keys, and overwrite those with the same names
    #[arg(long)]
    replace: bool,
    /// Succeed even if the source is written meanwhile. The copy then mixes older and newer keys
    #[arg(long)]
    live: bool,
    /// Import into the sharded cache
    #[arg(long)]
    pub(crate) sharded: bool,
}

#[derive(Default)]
struct Tally {
    keys: u64,
    bytes: u64,
    refused: u64,
}

pub(crate) async fn run(target: &Client, args: &ImportArgs, json: bool) -> Result<Exit> {
    let address = Address::parse(args)
        .map_err(|why| Failure::usage(format!("{why}; nothing was changed")))?;
    let mut sources = Source::connect_all(&address).await.map_err(|error| {
        let (exit, why) = match error {
            SourceError::Denied(why) => (Exit::NotDone, why),
            SourceError::Other(why) => (Exit::Unreachable, why),
        };
        Failure::new(exit, format!("{why}; nothing was changed"))
    })?;
    let is_wanted = |database: &u64| address.database.is_none_or(|wanted| wanted == *database);
    let wanted = Vec::from_iter(
        sources.iter().flat_map(|source| source.databases.iter().copied()).filter(is_wanted),
    );
    check_target(target, &wanted, args).await?;

    let (mut tally, mut has_changed) = (Tally::default(), false);
    let stopped = |why| {
        Failure::new(
            Exit::Unknown,
            format!("{why}; some keys may have been copied. Run it again with --replace"),
        )
    };
    for source in &mut sources {
        for database in source.databases.clone().into_iter().filter(is_wanted) {
            copy_database(source, database, target, args.sharded, &mut tally)
                .await
                .map_err(stopped)?;
        }
    }
    for source in &mut sources {
        has_changed |= source.has_changed().await.map_err(stopped)?;
    }

    let Tally { keys, bytes, refused } = tally;
    match json {
        true => print_json(
            &json!({ "keys": keys, "bytes": bytes, "refused": refused, "source_changed": has_changed }),
        ),
        false => outln!("copied {keys} keys, {}", synod_io::size::format(bytes)),
    }
    if refused > 0 {
        return Err(Failure::new(Exit::No, format!("{refused} keys were not copied")));
    } else if has_changed && !args.live {
        let why = "the source, in some database, was written during the import, so the copy may lack changes. Stop its \
                   writers and import again with --replace, which deletes no key; or accept this with --live";
        return Err(Failure::new(Exit::No, why));
    }
    Ok(Exit::Done)
}

async fn check_target(target: &Client, wanted: &[u64], args: &ImportArgs) -> Result<()> {
    let refuse =
        |why: String| Err(Failure::new(Exit::NotDone, format!("{why}; nothing was changed")));
    let count = if args.sharded { 1 } else { DATABASES };
    if let Some(database) = wanted.iter().find(|database| **database >= count) {
        let last = count - 1;
        return refuse(format!(
            "the source has keys in database {database}, and the target's last is {last}. Name one database in the URL"
        ));
    }
    let info = target.call(&[b"INFO", b"keyspace"]).await.map_err(read_failure)?;
    match databases(&String::from_utf8_lossy(&info))
        .into_iter()
        .find(|database| wanted.contains(database))
    {
        Some(database) if !args.replace => refuse(format!(
            "database {database} of the target has keys. Use --replace to import into it"
        )),
        _ => Ok(()),
    }
}

async fn copy_database(
    source: &mut Source,
    database: u64,
    target: &Client,
    is_sharded: bool,
    tally: &mut Tally,
) -> std::result::Result<(), ErrorMessage> {
    let select = vec![b"SELECT".to_vec(), database.to_string().into()];
    // A cluster has only database 0, and refuses to select it.
    if database > 0 {
        source.pipeline(std::slice::from_ref(&select)).await?;
    }
    let (mut cursor, mut batch_keys) = (b"0".to_vec(), 1);
    loop {
        let page =
            source.pipeline(&[vec![&b"SCAN"[..], &cursor, b"COUNT", b"1000"]]).await?.remove(0);
        let mut fields = reply::elements(&page);
        cursor = fields
            .next()
            .and_then(reply::bulk)
            .ok_or("the source's reply to SCAN has no cursor")?
            .to_vec();
        let keys = Vec::from_iter(fields.flat_map(reply::elements).filter_map(reply::bulk));
        let mut keys = &keys[..];
        while let Some(batch) =
            keys.split_off(..batch_keys.min(keys.len())).filter(|batch| !batch.is_empty())
        {
            let restores = source.dump(batch).await?;
            let bytes: usize = restores.iter().map(|restore| restore[3].len()).sum();
            // Sizes are not known beforehand, so batches grow slowly and shrink at once.
            batch_keys = (batch.len() * BATCH_BYTES / bytes.max(1))
                .clamp(1, MAX_BATCH_KEYS.min(2 * batch_keys));
            restore(target, (!is_sharded).then(|| select.clone()), restores, tally)
                .await
                .map_err(ErrorMessage::new)?;
        }
        if cursor == b"0" {
            return Ok(());
        }
    }
}

async fn restore(
    target: &Client,
    select: Option<Vec<Vec<u8>>>,
    restores: Vec<Vec<Vec<u8>>>,
    tally: &mut Tally,
) -> std::result::Result<(), Error> {
    let commands = Vec::from_iter(select.into_iter().chain(restores));
    for (command, reply) in commands.iter().zip(target.pipeline(&commands).await?) {
        match (&command[..], reply) {
            ([_, _, _, value, _], Ok(_)) => {
                (tally.keys, tally.bytes) = (tally.keys + 1, tally.bytes + value.len() as u64);
            }
            // The value is of a type or size that the cache does not have. The other keys may be fine.
            ([_, key, _, _, _], Err(error)) if error.outcome == Outcome::Refused => {
                tally.refused += 1;
                if tally.refused <= NAMED_KEYS {
                    note!("not copied: \"{}\": {}", key.escape_ascii(), error.reason);
                }
            }
            (_, reply) => drop(reply?),
        }
    }
    Ok(())
}
