//! `synod fs`: the commands of the file system.
//!
//! `args` defines the arguments. `put` and `get` copy files and folders according to a `plan`.
//! `stream` handles standard input and output, and `show` prints the master's metadata.

mod args;
mod get;
mod plan;
mod put;
mod show;
mod stream;

use std::fmt::Display;
use std::io;

use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::target::ClusterArgs;
use synod_cli::{block_on, note};
use synod_files::{Attribute, Change, Client, Error, Options, Path, Refusal, check_visible};

use args::Command;
pub use args::FsArgs;

/// Runs the command.
pub fn run(args: FsArgs) -> Result<Exit> {
    let FsArgs { cluster, timeout_ms, json, command } = args;
    let mut options = Options::default();
    (options.timeout_ms, options.stale_reads) = (timeout_ms, command.is_stale());
    let is_stale = options.stale_reads;
    let done = block_on(async {
        let client = connect(cluster, options)?;
        let done = dispatch(&client, command, json).await;
        match client.staleness() {
            _ if !is_stale => {}
            Some(age) => note!("this is at most {} ms old", age.as_millis()),
            None => note!(
                "this may be of any age: the node has had no contact with a leader since it started"
            ),
        }
        done
    });
    done.map_err(|failure| failure.in_json(json))
}

fn connect(cluster: Option<String>, mut options: Options) -> Result<Client> {
    let target = ClusterArgs { cluster, timeout_ms: None, json: false }.target()?;
    options.user = std::env::var("USER").unwrap_or(options.user);
    let Some(described) = target.cluster else { return Ok(Client::new(target.addresses, options)) };
    options.cluster = Some(described.cluster);
    Ok(Client::new(described.nodes.into_iter().filter_map(|node| node.http), options))
}

async fn dispatch(client: &Client, command: Command, json: bool) -> Result<Exit> {
    let change = async |path: &Path, change| client.change(path, change).await.about(path);
    match command {
        Command::Put { local, path, flags, layout } => {
            put::put(client, local, path, flags, layout.into()).await?;
        }
        Command::Get { path, local, flags } => get::get(client, path, local, flags).await?,
        Command::Cat { source, records: true, .. } => {
            stream::cat_records(client, &source.path).await?;
        }
        Command::Cat { source, offset, length, .. } => {
            stream::cat(
                client,
                &source.path,
                offset..offset.saturating_add(length.unwrap_or(u64::MAX)),
            )
            .await?;
        }
        Command::Write { path, offset } => stream::write(client, &path, offset).await?,
        Command::Append { path, records } => stream::append(client, &path, &records).await?,
        Command::Ls { source, recursive } => {
            show::list(client, source.path, recursive, json).await?;
        }
        Command::Stat(source) => show::status(client, &source.path, json).await?,
        Command::Du(source) => show::usage(client, &source.path, json).await?,
        Command::Health => return show::health(client, json).await,
        Command::Mkdir { path } => client.make_directory(&path).await.about(&path)?,
        Command::Mv { from, to, force } => {
            let to = inside(client, to, from.name()).await?;
            if check_visible(&from).is_ok() {
                check_visible(&to).about(&to)?;
            }
            let both = format!("{from} to {to}");
            client.change(&from, Change::Rename { to, replace: force }).await.about(both)?;
        }
        Command::Snapshot { from, to } => {
            let both = format!("{from} to {to}");
            client.change(&from, Change::Snapshot(to)).await.about(both)?;
        }
        Command::Copies { path, copies } => {
            change(&path, Change::Set(vec![Attribute::Copies(copies)])).await?;
        }
        Command::Rm { path, recursive } => change(&path, Change::Delete { recursive }).await?,
        Command::Undelete { path } => match client.change(&path, Change::Undelete).await {
            Err(Error::Refused(Refusal::NotFound)) => {
                return Err(failure(
                    Exit::No,
                    path,
                    "is not in the trash; `fs trash` lists what is",
                ));
            }
            undeleted => undeleted.about(path)?,
        },
        Command::Trash { path, empty: false } => show::trash(client, &path, json).await?,
        Command::Trash { path, empty: true } => match client.change(&path, Change::Purge).await {
            Err(Error::Refused(Refusal::NotFound)) => {}
            purged => purged.about(path)?,
        },
    }
    Ok(Exit::Done)
}

/// Resolves a destination. As with `cp` and `mv`, a directory means the entry `name` inside it.
async fn inside(client: &Client, to: Path, name: Option<&str>) -> Result<Path> {
    match (client.find(&to).await.about(&to)?, name) {
        (Some(status), Some(name)) if status.is_directory() => to.join(name).about(name),
        _ => Ok(to),
    }
}

fn failure(exit: Exit, subject: impl Display, why: impl Display) -> Failure {
    Failure::new(exit, format!("{}: {why}", show::one_line(subject)))
}

/// Converts an error into a `Failure` that names its subject.
trait About<T> {
    fn about(self, subject: impl Display) -> Result<T>;
}

impl<T> About<T> for std::result::Result<T, Error> {
    fn about(self, subject: impl Display) -> Result<T> {
        self.map_err(|error| {
            let exit = match error {
                Error::Refused(Refusal::NotFound) => Exit::No,
                Error::Refused(Refusal::BadPath | Refusal::BadLayout)
                | Error::RecordTooLarge(_)
                | Error::ReservedName
                | Error::OffsetTooLarge => Exit::Usage,
                Error::Unavailable(_) | Error::Refused(Refusal::NoHolder) => Exit::Unreachable,
                Error::Unknown(_) | Error::Partial(..) => Exit::Unknown,
                _ => Exit::NotDone,
            };
            failure(exit, subject, error)
        })
    }
}

impl<T> About<T> for std::result::Result<T, Refusal> {
    fn about(self, subject: impl Display) -> Result<T> {
        self.map_err(Error::from).about(subject)
    }
}

impl<T> About<T> for io::Result<T> {
    fn about(self, subject: impl Display) -> Result<T> {
        self.map_err(|error| failure(Exit::NotDone, subject, error))
    }
}
