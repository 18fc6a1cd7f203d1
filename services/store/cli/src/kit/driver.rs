//! The faults and defaults of `synod torture`, and the setup of each round.

use synod_kit::torture::{Driver, FileKind, NextRound, Outcome, Pending, Result, Subject, Target};
use synod_store_client::Client;

use super::torture::Store;

pub(super) static TORTURE: Subject = Subject {
    tenant: Some(&super::tenant::TENANT),
    ..Subject::new("store", "The tunable store", || Box::new(Run))
};

/// The files of the rows, as the fault `bitflip` sees them.
static ROWS: FileKind = FileKind {
    name: "rows",
    dir: "store",
    live: |target, node| {
        let dir = target.cluster().data(node).join(ROWS.dir);
        Box::pin(async move {
            let files = synod_store_server::live_files(&dir)?;
            Some(files.into_iter().map(|(path, size_bytes)| (path, 0..size_bytes)).collect())
        })
    },
    lack_of_copies: |target| Box::pin(lack_of_copies(target)),
};

/// Asks every node, because a damaged one knows of its failure before the others do.
async fn lack_of_copies(target: &Target) -> Option<String> {
    for address in target.servers().into_iter().filter_map(|server| server.http) {
        match Client::new([address]).status().await {
            Ok(view)
                if !view.ring.is_moving()
                    && view.nodes.iter().all(|node| node.trouble.is_none()) => {}
            Ok(view) => return Some(format!("the store is not repaired: {view}")),
            Err(error) => return Some(error.to_string()),
        }
    }
    None
}

struct Run;

impl Driver for Run {
    fn file_kinds(&self) -> Vec<&'static FileKind> {
        vec![&ROWS]
    }

    fn round<'a>(&self, round: &'a NextRound<'a>) -> Pending<'a, Result<Outcome>> {
        round.run(Store::new(format!("{}/", round.name), round.keys))
    }
}
