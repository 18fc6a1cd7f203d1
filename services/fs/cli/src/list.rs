//! `ls`.

use synod_cli::exit::Result;
use synod_cli::outln;
use synod_cli::output::print_json;
use synod_fs_client::{Client, Path, SNAPSHOTS};

use crate::args::ListArgs;
use crate::entry::{self, Entry};
use crate::show::one_line;
use crate::{About, describe};

pub(crate) async fn list(client: &Client, root: &Path, args: &ListArgs, json: bool) -> Result<()> {
    let mut stack = vec![(root.clone(), entry::at(client, root).await?)];
    while let Some((path, entry)) = stack.pop() {
        let is_opened =
            entry.status.is_directory() && !args.directory && (args.recursive || path == *root);
        if path != *root || !is_opened {
            print(&path, &entry, args, json);
        }
        if !is_opened {
            continue;
        }
        let mut entries = entry::list(client, &path).await?;
        if args.all
            && let Ok(hidden) = path.join(SNAPSHOTS)
            && let Some(entry) = entry::find(client, &hidden).await?
        {
            entries.insert(0, (SNAPSHOTS.into(), entry));
        }
        for (name, entry) in entries.into_iter().rev() {
            stack.push((path.join(&name).about(&name)?, entry));
        }
    }
    Ok(())
}

fn print(path: &Path, entry: &Entry, args: &ListArgs, json: bool) {
    let is_human = args.sizes.human_readable;
    if args.paths_only {
        outln!("{}", one_line(path));
    } else if json {
        print_json(&describe::as_json(path, entry));
    } else if args.long {
        outln!("{}", describe::long_line(path, entry, is_human));
    } else {
        outln!("{}", describe::short_line(path, entry, is_human));
    }
}
