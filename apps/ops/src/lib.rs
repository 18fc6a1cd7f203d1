//! The commands for operators.
//!
//! | module | purpose |
//! |---|---|
//! | `args` | the command-line arguments |
//! | [`setup`] | `init`, `join` and `connect` |
//! | `backup`, `restore` | take a backup, and create a cluster from one; `destination` stores one, `saved` reads and describes one |
//! | `draft`, `stopped`, `settings` | encode a backup; take one from a node's directory; save and restore the nodes' settings |
//! | `folder`, `schedule` | a folder of backups that share their unchanged parts; the thread with which a node fills one |
//! | `external`, `refill` | copy the services whose data is not in their log, and write that data back |
//! | `member` | read a backup for a member that runs under the name `etcd` |
//! | `doctor`, `check` | examine a running cluster, and a node's file; both report `finding`s |
//! | `survey`, `http`, `download` | find the nodes of a cluster, query them, and receive a node's backup |

mod args;
mod backup;
mod check;
mod destination;
mod doctor;
mod download;
mod draft;
mod external;
mod finding;
mod folder;
mod http;
mod member;
mod partial;
mod refill;
mod restore;
mod saved;
mod schedule;
mod settings;
pub mod setup;
mod stopped;
mod survey;

use synod_cli::block_on;
use synod_cli::exit::{Exit, Failure, Result};

pub use args::{BackupArgs, Command, MemberArgs, NodesArgs, RestoreArgs};
pub use check::check;
pub use doctor::console::diagnose;
pub use member::read_for_member;
use saved::Purpose;
pub use schedule::{BACKUP_TABLE, Backups};

pub fn run(mut command: Command) -> Result<Exit> {
    // The choice is made once, since the folder may get a newer backup while the command runs.
    let purpose = match command {
        Command::Backup(_) => Purpose::Verify,
        Command::Restore(_) | Command::Doctor(_) => Purpose::Restore,
    };
    if let Command::Backup(BackupArgs { file, verify: true, nodes: NodesArgs { json, .. }, .. })
    | Command::Restore(RestoreArgs { file: Some(file), into: None, json, .. }) = &mut command
        && file.is_dir()
    {
        *file = saved::choose(file, purpose).map_err(|failure| failure.in_json(*json))?;
    }
    let (json, ended) = match command {
        Command::Backup(args) if args.verify => (args.nodes.json, backup::verify(&args)),
        Command::Backup(args) => (args.nodes.json, block_on(backup::take(&args))),
        Command::Restore(args) => match (&args.dir, &args.into, &args.abandon) {
            (Some(dir), ..) => (args.json, restore::run(&args, dir)),
            (_, Some(cluster), _) => (args.json, block_on(refill::run(&args, cluster))),
            (.., Some(cluster)) => (args.json, block_on(refill::abandon(&args, cluster))),
            (None, None, None) => {
                let what =
                    "--data-dir needs a program with the feature `etcd`; nothing was changed";
                (args.json, Err(Failure::usage(what)))
            }
        },
        Command::Doctor(args) => (args.json, block_on(doctor::run(&args))),
    };
    ended.map_err(|failure| failure.in_json(json))
}
