//! `du` and `df`: the space that trees use, and the space that the chunk servers have left.

use futures_util::future::join_all;
use serde_json::json;
use synod_cli::exit::Result;
use synod_cli::outln;
use synod_cli::output::{print_json, table};
use synod_files::{Client, Path, Usage};

use crate::About;
use crate::args::UsageArgs;
use crate::show::{details, one_line, size};

/// Prints the usage of `root`, after that of its subdirectories down to `--max-depth`.
pub(crate) async fn usage(
    client: &Client,
    root: &Path,
    args: &UsageArgs,
    json: bool,
) -> Result<()> {
    let (mut stack, mut paths) = (vec![(root.clone(), 0)], Vec::new());
    while let Some((path, depth)) = stack.pop() {
        if depth < args.max_depth && client.status(&path).await.about(&path)?.is_directory() {
            let entries = client.list(&path).await.about(&path)?;
            for (name, _) in entries.iter().filter(|(_, status)| status.is_directory()) {
                stack.push((path.join(name).about(name)?, depth + 1));
            }
        }
        paths.push(path);
    }
    // The line of a single path that was typed in full needs no name.
    let is_named = args.max_depth > 0 || args.source.paths != std::slice::from_ref(root);
    for path in paths.iter().rev() {
        let usage = client.usage(path).await.about(path)?;
        let trash = details("the size of the trash", client.trash_usage(path)).await;
        if json {
            let mut value = json!(usage);
            (value["path"], value["trash"]) = (json!(path), json!(trash));
            print_json(&value);
            continue;
        }
        let name = if is_named { format!("\t{}", one_line(path)) } else { String::new() };
        let line = |Usage { directories, files, bytes, bytes_with_copies }| {
            let [bytes, with_copies] =
                [bytes, bytes_with_copies].map(|bytes| size(bytes, !args.bytes));
            format!(
                "{bytes} ({with_copies} with copies); files: {files}, directories: {directories}{name}"
            )
        };
        outln!("{}", line(usage));
        if let Some(trash) = trash.filter(|trash| *trash != Usage::default()) {
            outln!("in the trash: {}", line(trash));
        }
    }
    Ok(())
}

/// Prints a row for each chunk server. Sizes that a server does not report are left out.
pub(crate) async fn free(client: &Client, is_human: bool, json: bool) -> Result<()> {
    let servers = client.health().await.about("df")?.servers;
    let spaces = servers.iter().map(async |(id, node)| match node.server.is_up {
        true => details(&format!("the disk of node {}", id.0), client.disk_space(*id)).await,
        false => None,
    });
    let spaces = join_all(spaces).await;
    let mut rows = table(&["node", "address", "size", "used by chunks", "available", "use"]);
    for ((id, node), space) in servers.iter().zip(spaces) {
        let (size_bytes, available_bytes) =
            space.map(|space| (space.size_bytes, space.available_bytes)).unzip();
        if json {
            print_json(&json!({
                "node": id.0,
                "address": node.server.address,
                "size_bytes": size_bytes,
                "used_bytes": node.bytes,
                "available_bytes": available_bytes,
            }));
            continue;
        }
        let cell = |bytes: Option<u64>| bytes.map_or("-".into(), |bytes| size(bytes, is_human));
        let percent = available_bytes.map_or("-".into(), |available| {
            format!("{}%", (100 * node.bytes).div_ceil((node.bytes + available).max(1)))
        });
        let [size, used, available] = [size_bytes, Some(node.bytes), available_bytes].map(cell);
        rows.add_row([
            id.0.to_string(),
            one_line(&node.server.address),
            size,
            used,
            available,
            percent,
        ]);
    }
    if !json {
        outln!("{rows}");
    }
    Ok(())
}
