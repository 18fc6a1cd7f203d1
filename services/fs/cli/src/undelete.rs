//! `undelete`: restores a deletion, and reports what stays in the trash.

use serde_json::json;
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::note;
use synod_fs_client::inode::{MAX_BLOCKED, NEWEST_DELETION, Op, Stat};
use synod_fs_client::{Client, Error, Path, Refusal, check_visible};

use crate::args::UndeleteArgs;
use crate::show::{done, one_line};
use crate::{About, failure, inside};

pub(crate) async fn run(client: &Client, args: &UndeleteArgs, json: bool) -> Result<()> {
    let path = &args.path;
    let (number, to) = match args.deletion.is_none() && args.to.is_none() {
        true => (NEWEST_DELETION, path.clone()),
        false => choose_deletion(client, args).await?,
    };
    let op = Op::Undelete { path: path.clone(), number, to: to.clone() };
    let stats = match client.perform(op).await {
        Err(Error::Refused(Refusal::NotFound)) => return Err(not_in_trash(args)),
        Err(Error::Refused(exists @ Refusal::Exists)) => {
            return Err(failure(Exit::NotDone, to, format!("{exists}; --to names another path")));
        }
        undeleted => undeleted.about(&to)?.stats,
    };
    if let [_, blocked @ ..] = &stats[..]
        && !blocked.is_empty()
    {
        return Err(only_in_part(client, path, blocked).await);
    }

    // Deletions after a pause belong to another run. A user who may only write cannot list them.
    let trash = client.trash(path).await.unwrap_or_default();
    let left = trash.iter().filter(|deleted| deleted.path != *path).count();
    if left > 0 {
        note!(
            "other deletions below {} stay in the trash: {left}; `fs trash` lists them",
            one_line(path)
        );
    }
    done(json, &json!({ "path": path, "to": to, "left": left }));
    Ok(())
}

/// The number of the deletion to restore, and its new path.
async fn choose_deletion(client: &Client, args: &UndeleteArgs) -> Result<(u64, Path)> {
    let path = &args.path;
    let mut trash = client.trash(path).await.about(path)?;
    trash.retain(|deleted| args.deletion.is_none_or(|number| number == deleted.number));
    // After `rm -rf DIR/*` in a mount, only deletions below the directory are there.
    let whole = trash.iter().rfind(|deleted| deleted.path == *path);
    let deleted = whole.or(trash.last()).ok_or_else(|| not_in_trash(args))?;
    let Some(to) = &args.to else { return Ok((deleted.number, path.clone())) };
    if deleted.path == *path && !deleted.status.is_directory() {
        to.check_for_file(client).await?;
    }
    let to = inside(client, to.path.clone(), path.name()).await?;
    check_visible(&to).about(&to)?;
    Ok((deleted.number, to))
}

fn not_in_trash(args: &UndeleteArgs) -> Failure {
    let as_number = args.deletion.map(|number| format!(" as deletion {number}"));
    let why =
        format!("is not in the trash{}; `fs trash` lists what is", as_number.unwrap_or_default());
    failure(Exit::No, &args.path, why)
}

async fn only_in_part(client: &Client, path: &Path, blocked: &[Stat]) -> Failure {
    // Without the listing, the message still has the count.
    let mut trash = client.trash(path).await.unwrap_or_default();
    trash.retain(|deleted| blocked.iter().any(|stat| stat.status.id == deleted.status.id));
    for deleted in trash {
        note!("deletion {} stays in the trash: {}", deleted.number, one_line(&deleted.path));
    }
    let or_more = if blocked.len() == MAX_BLOCKED { " or more" } else { "" };
    let why = format!(
        "is restored only in part; names that are taken again: {}{or_more}; --to names another path",
        blocked.len()
    );
    failure(Exit::No, path, why)
}
