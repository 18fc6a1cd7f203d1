//! `synod fs`: the commands of the file system.
//!
//! `args` defines the arguments. `put` and `get` copy files and folders according to a `plan`,
//! keep their `times`, and `put` can `resume`. `entry` tells links and special files from files.
//! `stream` handles standard input and output, `tree` changes names, and `draft` cleans up after a
//! failure. `list`, `describe`, `space` and `show` print metadata. `pattern` expands wildcards.
//! `serve` runs a storage node, `disks`, `check` and `release` look after the disks, and `quota` limits directories.
//! `mount` serves a mount, and `fstab` starts one for mount(8).

mod args;
mod check;
mod declaration;
mod describe;
mod destination;
mod disks;
mod draft;
mod entry;
#[cfg(target_os = "linux")]
mod fstab;
mod get;
#[cfg(feature = "kit")]
pub mod kit;
mod list;
mod mount;
mod pattern;
mod plan;
mod put;
mod quota;
mod release;
mod resume;
mod s3;
mod serve;
mod show;
mod space;
mod stream;
mod times;
mod tree;
mod undelete;

use std::fmt::Display;
use std::io;

use serde_json::json;
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::target::Target;
use synod_cli::{LogFormat, block_on, hosting, note};
use synod_fs_client::{Attribute, Change, Client, Error, Options, Path, Refusal};

use args::Command;
use args::FsArgs;
pub use declaration::COMMANDS;
use pattern::{expand, for_each};
use show::done;

/// Runs the command. One that keeps running writes its log in `log_format`.
fn run(args: FsArgs, log_format: LogFormat) -> Result<Exit> {
    let FsArgs { cluster, timeout_ms, json, mut command } = args;
    if let Command::Serve(args) = &command {
        let served = serve::run(args, cluster, timeout_ms.is_some(), json, log_format);
        return served.map_err(|failure| failure.in_json(json));
    }
    if let Command::Disks(disks) = &mut command {
        disks.timeout_ms = timeout_ms;
    }
    let mut options = Options::default();
    if let Command::Mount(mount) = &mut command {
        mount.log_format = log_format;
        if mount.hard && timeout_ms.is_some() {
            return Err(Failure::usage("--hard waits without a timeout: leave out --timeout-ms")
                .in_json(json));
        }
        options.timeout_ms = if mount.hard { u32::MAX } else { options.timeout_ms };
    }
    let timeout_ms = timeout_ms.unwrap_or(options.timeout_ms);
    (options.timeout_ms, options.stale_reads) = (timeout_ms, command.is_stale());
    let is_stale = options.stale_reads;
    let done = block_on(async {
        let client = connect(cluster.clone(), options)?;
        let done = dispatch(&client, command, json).await;
        client.end_pins().await;
        match client.staleness() {
            _ if !is_stale => {}
            Some(age) => note!("this is at most {} ms old", age.as_millis()),
            None => note!(
                "this may be of any age: the node has had no contact with a leader since it started"
            ),
        }
        done
    });
    done.map_err(|failure| hosting::explain(failure, "fs", cluster.as_deref()).in_json(json))
}

fn connect(cluster: Option<String>, mut options: Options) -> Result<Client> {
    let target = Target::named(cluster)?;
    options.user = user();
    options.cluster = target.options.cluster.map(|cluster| cluster.0);
    Ok(Client::new(target.http_addresses()?, options))
}

/// The owner of new files and directories.
fn user() -> String {
    std::env::var("USER").unwrap_or_else(|_| Options::default().user)
}

async fn dispatch(client: &Client, command: Command, json: bool) -> Result<Exit> {
    match command {
        Command::Put { local, path, flags, layout } => {
            if !local.iter().all(|source| source.is_dir()) {
                path.check_for_file(client).await?;
            }
            let uploaded = put::put(client, local, path.path, flags, layout.into()).await?;
            uploaded.print(json);
        }
        Command::Get { path, local, flags, no_sync } => {
            get::get(client, path, local, flags, !no_sync, json).await?;
        }
        Command::Cat { source, offset, length, records } => {
            let range = offset..offset.saturating_add(length.unwrap_or(u64::MAX));
            let cat = async |path: &Path| match records {
                true => stream::cat_records(client, path, json).await,
                false => stream::cat(client, path, range.clone(), json).await,
            };
            for_each(&expand(client, &source.paths).await?, cat, json).await?;
        }
        Command::Write { path, offset } => {
            let bytes = stream::write(client, &path, offset).await?;
            done(json, &json!({ "path": path, "offset": offset, "bytes": bytes }));
        }
        Command::Truncate { path, size } => stream::truncate(client, &path, size, json).await?,
        Command::Append { path, records } => {
            let records = stream::append(client, &path, &records).await?;
            done(json, &json!({ "path": path, "records": records }));
        }
        Command::Ls(args) => {
            let list = async |path: &Path| list::list(client, path, &args, json).await;
            for_each(&expand(client, &args.source.paths).await?, list, json).await?;
        }
        Command::Stat(source) => {
            let status = async |path: &Path| describe::status(client, path, json).await;
            for_each(&expand(client, &source.paths).await?, status, json).await?;
        }
        Command::Du(args) => {
            let usage = async |path: &Path| space::usage(client, path, &args, json).await;
            for_each(&expand(client, &args.source.paths).await?, usage, json).await?;
        }
        Command::Df(sizes) => space::free(client, sizes.human_readable, json).await?,
        Command::Disks(args) => disks::run(client, args, json).await?,
        Command::Check { path, verify } => return check::check(client, &path, verify, json).await,
        Command::Serve(_) => unreachable!("a storage node needs no client"),
        Command::Mount(args) => mount::mount(client, args, json).await?,
        Command::Health => return show::health(client, json).await,
        Command::Release { accept_data_loss } => {
            release::run(client, accept_data_loss, json).await?;
        }
        Command::Mkdir { paths, parents: _ } => {
            tree::make_directories(client, &paths, json).await?;
        }
        Command::Cp(args) => tree::copy(client, &args, json).await?,
        Command::Mv { from, to, force } => tree::rename(client, &from, &to, force, json).await?,
        Command::Snapshot { from, to } => {
            let both = format!("{from} to {to}");
            client.change(&from, Change::Snapshot(to.clone())).await.about(both)?;
            done(json, &json!({ "from": from, "to": to }));
        }
        Command::Copies { path, copies } => {
            client
                .change(&path, Change::Set(vec![Attribute::Copies(copies)]))
                .await
                .about(&path)?;
            done(json, &json!({ "path": path, "copies": copies }));
        }
        Command::Quota(args) => quota::run(client, &args, json).await?,
        Command::Rm { paths, recursive, force, absent } => {
            tree::remove(client, &paths, recursive, force || absent.if_exists, json).await?;
        }
        Command::Undelete(args) => undelete::run(client, &args, json).await?,
        Command::Trash { path, empty: false } => describe::trash(client, &path, json).await?,
        Command::Trash { path, empty: true } => tree::purge(client, &path, json).await?,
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
