//! `ls`.

use std::time::Duration;

use synod_cli::exit::Result;
use synod_cli::outln;
use synod_files::{Access, Client, Path, SNAPSHOTS, Status};

use crate::About;
use crate::args::ListArgs;
use crate::show::{self, one_line};

pub(crate) async fn list(client: &Client, root: &Path, args: &ListArgs, json: bool) -> Result<()> {
    let mut stack = vec![(root.clone(), client.status(root).await.about(root)?)];
    while let Some((path, status)) = stack.pop() {
        let is_opened =
            status.is_directory() && !args.directory && (args.recursive || path == *root);
        if path != *root || !is_opened {
            print(&path, &status, args, json);
        }
        if !is_opened {
            continue;
        }
        let mut entries = client.list(&path).await.about(&path)?;
        if args.all
            && let Ok(hidden) = path.join(SNAPSHOTS)
            && let Some(status) = client.find(&hidden).await.about(&hidden)?
        {
            entries.insert(0, (SNAPSHOTS.into(), status));
        }
        for (name, status) in entries.into_iter().rev() {
            stack.push((path.join(&name).about(&name)?, status));
        }
    }
    Ok(())
}

fn print(path: &Path, status: &Status, args: &ListArgs, json: bool) {
    if args.paths_only {
        return outln!("{}", one_line(path));
    }
    if json || !args.long {
        return show::entry(path, status, args.sizes.human_readable, json);
    }
    let Access { owner, group, .. } = &*status.access;
    let (copies, size) = match status.layout {
        Some(layout) => {
            (layout.copies.to_string(), show::size(status.size, args.sizes.human_readable))
        }
        None => ("-".into(), "-".into()),
    };
    let time = synod_io::clock::format(Duration::from_millis(status.modified_ms));
    let [owner, group, path] = [owner, group, path.as_str()].map(one_line);
    outln!("{} {copies:>2} {owner:<8} {group:<10} {size:>13}  {time}  {path}", mode(status));
}

/// Formats the type and the permission bits, such as `drwxr-xr-x`.
fn mode(status: &Status) -> String {
    let bits = status.access.mode;
    let letter = |(index, letter): (usize, char)| match bits & (0o400 >> index) != 0 {
        true if index == 8 && bits & 0o1000 != 0 => 't',
        false if index == 8 && bits & 0o1000 != 0 => 'T',
        true => letter,
        false => '-',
    };
    let kind = if status.is_directory() { 'd' } else { '-' };
    std::iter::once(kind).chain("rwxrwxrwx".chars().enumerate().map(letter)).collect()
}
