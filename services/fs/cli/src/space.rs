//! `du` and `df`: the space that trees use, and the space that the chunk servers have left.

use futures_util::future::join_all;
use serde_json::json;
use synod_cli::exit::Result;
use synod_cli::outln;
use synod_cli::output::{print_json, table};
use synod_fs_client::disks::DiskState;
use synod_fs_client::{Client, NodeId, Path, Server, Usage};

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

/// One line of `df`. Sizes are in bytes, and absent if the server does not report them.
struct Row {
    id: NodeId,
    address: String,
    host: Option<String>,
    state: &'static str,
    /// The size of a member's file system, or the capacity of a disk.
    size: Option<u64>,
    capacity: Option<u64>,
    used: u64,
    available: Option<u64>,
}

impl Row {
    fn new(id: NodeId, server: &Server, lifecycle: Option<DiskState>, used: u64) -> Self {
        let (address, state) = (server.address.clone(), server.state(lifecycle));
        Self { id, address, host: None, state, size: None, capacity: None, used, available: None }
    }

    /// Asks a member for the size of its file system, which the master does not know.
    async fn measure(mut self, client: &Client, server: &Server) -> Self {
        let what = format!("the disk of node {}", self.id.0);
        if server.is_up
            && let Some(space) = details(&what, client.disk_space(self.id)).await
        {
            self.size = Some(space.size_bytes);
            self.available.get_or_insert(space.available_bytes);
            self.capacity.get_or_insert(self.used + space.available_bytes);
        }
        self
    }
}

/// The rows of `df`, and the cluster's capacity, used and available bytes.
async fn rows(client: &Client) -> Result<(Vec<Row>, [u64; 3])> {
    let space = client.space().await.about("df")?;
    let rows = space.servers.iter().map(async |(id, found)| {
        let mut row = Row::new(*id, &found.server, Some(found.state), found.load.bytes);
        if let Some(profile) = &found.profile {
            (row.host, row.capacity) = (Some(profile.host.clone()), Some(profile.capacity_bytes));
            row.available = found.server.is_up.then_some(found.available_bytes);
        }
        match found.is_disk {
            true => Row { size: row.capacity, ..row },
            false => row.measure(client, &found.server).await,
        }
    });
    let totals = space.totals();
    Ok((join_all(rows).await, [totals.capacity_bytes, totals.used_bytes, totals.available_bytes]))
}

/// Prints a row for each chunk server, and as text also the total of those that are up.
pub(crate) async fn free(client: &Client, is_human: bool, json: bool) -> Result<()> {
    let (rows, [capacity, used, available]) = rows(client).await?;
    if json {
        for row in rows {
            print_json(&json!({
                "node": row.id.0,
                "address": row.address,
                "host": row.host,
                "state": row.state,
                "size_bytes": row.size,
                "capacity_bytes": row.capacity,
                "used_bytes": row.used,
                "available_bytes": row.available,
            }));
        }
        return Ok(());
    }
    let cell = |bytes: Option<u64>| bytes.map_or("-".into(), |bytes| size(bytes, is_human));
    let sizes = |capacity: Option<u64>, used: u64, available: Option<u64>| {
        // As in df(1), the space that others have taken from the capacity does not count as free.
        let fill = match available.map(|bytes| bytes + used).or(capacity) {
            _ if capacity.unwrap_or(0) == 0 => "-".into(),
            Some(usable @ 1..) => format!("{}%", (100 * used).div_ceil(usable)),
            Some(0) | None => "100%".into(),
        };
        [cell(capacity), cell(Some(used)), cell(available), fill]
    };
    let mut lines =
        table(&["node", "host", "address", "capacity", "used", "available", "fill", "state"]);
    for row in rows {
        let host = row.host.map_or("-".into(), one_line);
        let names = [row.id.0.to_string(), host, one_line(row.address)].into_iter();
        let sizes = sizes(row.capacity, row.used, row.available);
        lines.add_row(names.chain(sizes).chain([row.state.into()]));
    }
    let names = ["total", "", ""].map(String::from).into_iter();
    lines.add_row(names.chain(sizes(Some(capacity), used, Some(available))));
    outln!("{lines}");
    Ok(())
}
