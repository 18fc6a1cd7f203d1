//! Prints files and directories for `ls`, `stat` and `trash`, as text or as one JSON object per line.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::time::Duration;

use serde_json::{Value, json};
use synod_cli::exit::Result;
use synod_cli::outln;
use synod_cli::output::{print_json, table};
use synod_fs_client::inode::Kind;
use synod_fs_client::{Access, Chunk, Client, Deleted, Path};

use crate::About;
use crate::entry::{self, Entry};
use crate::show::{one_line, size};

/// The names of a kind: in JSON, in the first column of `ls`, and in the mode of `ls -l`.
fn names(kind: &Kind) -> (&'static str, &'static str, char) {
    match kind {
        Kind::File => ("file", "", '-'),
        Kind::Directory => ("directory", "dir", 'd'),
        Kind::Symlink(_) => ("symlink", "lnk", 'l'),
        Kind::Fifo => ("fifo", "fif", 'p'),
        Kind::Socket => ("socket", "sck", 's'),
        Kind::BlockDevice(_) => ("block_device", "blk", 'b'),
        Kind::CharDevice(_) => ("char_device", "chr", 'c'),
    }
}

pub(crate) fn as_json(path: &Path, entry: &Entry) -> Value {
    let status = &entry.status;
    let layout = status.layout.filter(|_| entry.kind == Kind::File);
    let mut value = json!({
        "path": path.as_str(),
        "type": names(&entry.kind).0,
        "bytes": status.length(),
        "copies": layout.map(|layout| layout.copies),
        "chunk_bytes": layout.map(|layout| layout.chunk_bytes),
        "owner": status.access.owner,
        "group": status.access.group,
        "mode": format!("{:o}", entry.mode),
        "modified_ms": status.modified_ms,
    });
    match &entry.kind {
        Kind::Symlink(target) => value["target"] = String::from_utf8_lossy(target).into(),
        Kind::BlockDevice(device) | Kind::CharDevice(device) => value["device"] = json!(device),
        Kind::File | Kind::Directory | Kind::Fifo | Kind::Socket => {}
    }
    value
}

/// The copies or the kind, the size, the time and the path.
pub(crate) fn short_line(path: &Path, entry: &Entry, is_human: bool) -> String {
    let (first, size) = match copies_and_size(entry, is_human) {
        Some((copies, size)) => (format!("{copies:>2}x"), size),
        None => (names(&entry.kind).1.into(), "-".into()),
    };
    format!("{first} {size:>13}  {}", time_and_path(path, entry))
}

/// Like `short_line`, with the mode, the owner and the group.
pub(crate) fn long_line(path: &Path, entry: &Entry, is_human: bool) -> String {
    let Access { owner, group, .. } = &*entry.status.access;
    let [owner, group] = [owner, group].map(one_line);
    let (copies, size) = copies_and_size(entry, is_human)
        .map_or(("-".into(), "-".into()), |(copies, size)| (copies.to_string(), size));
    let (mode, end) = (mode(entry), time_and_path(path, entry));
    format!("{mode} {copies:>2} {owner:<8} {group:<10} {size:>13}  {end}")
}

fn copies_and_size(entry: &Entry, is_human: bool) -> Option<(u8, String)> {
    let layout = entry.status.layout.filter(|_| entry.kind == Kind::File)?;
    Some((layout.copies, size(entry.status.size, is_human)))
}

fn time_and_path(path: &Path, entry: &Entry) -> String {
    let time = synod_io::clock::format(Duration::from_millis(entry.status.modified_ms));
    let name = match &entry.kind {
        Kind::Symlink(target) => format!("{path} -> {}", String::from_utf8_lossy(target)),
        _ => path.to_string(),
    };
    format!("{time}  {}", one_line(name))
}

/// Formats the type and the permission bits, such as `drwxr-xr-x`.
fn mode(entry: &Entry) -> String {
    let mut text = String::from(names(&entry.kind).2);
    for (shift, special_bit, special) in [(6, 0o4000, 's'), (3, 0o2000, 's'), (0, 0o1000, 't')] {
        let has = |bit: u16| (entry.mode >> shift) & bit != 0;
        text.push(if has(4) { 'r' } else { '-' });
        text.push(if has(2) { 'w' } else { '-' });
        text.push(match (entry.mode & special_bit != 0, has(1)) {
            (true, true) => special,
            (true, false) => special.to_ascii_uppercase(),
            (false, true) => 'x',
            (false, false) => '-',
        });
    }
    text
}

pub(crate) async fn status(client: &Client, path: &Path, json: bool) -> Result<()> {
    let entry = entry::at(client, path).await?;
    let chunks = match entry.kind {
        Kind::File => client.open(path).await.about(path)?.chunks(0..u64::MAX).await.about(path)?,
        _ => Vec::new(),
    };
    if json {
        let chunk = |(offset, Chunk { handle, stamp, length, holders })| {
            let (handle, version) = (handle.to_string(), stamp.version);
            json!({ "offset": offset, "bytes": length, "handle": handle, "version": version, "nodes": holders })
        };
        let mut value = as_json(path, &entry);
        value["chunks"] = chunks.into_iter().map(chunk).collect();
        print_json(&value);
        return Ok(());
    }
    outln!("{}", short_line(path, &entry, false));
    let mut rows = table(&["offset", "bytes", "chunk", "version", "nodes"]);
    for (offset, Chunk { handle, stamp, length, holders }) in &chunks {
        let nodes: Vec<String> = holders.iter().map(|node| node.0.to_string()).collect();
        rows.add_row([offset as &dyn Display, length, handle, &stamp.version.0, &nodes.join(" ")]);
    }
    if !chunks.is_empty() {
        outln!("{rows}");
    }
    Ok(())
}

/// Lists deletions, oldest first. A line ends with its number if its path does not identify it.
pub(crate) async fn trash(client: &Client, path: &Path, json: bool) -> Result<()> {
    let trash = client.trash(path).await.about(path)?;
    let mut counts = BTreeMap::<&Path, usize>::new();
    trash.iter().for_each(|deleted| *counts.entry(&deleted.path).or_default() += 1);
    for Deleted { number, path, status } in &trash {
        let entry = Entry::from(status.clone());
        if json {
            let mut value = as_json(path, &entry);
            value["deletion"] = json!(number);
            print_json(&value);
        } else if counts[path] > 1 {
            outln!("{}\t--deletion {number}", short_line(path, &entry, false));
        } else {
            outln!("{}", short_line(path, &entry, false));
        }
    }
    Ok(())
}
