//! `synod restore --into --only`: writes one file or folder of a backup to a running cluster.

use std::cell::Cell;
use std::path::Path;

use serde_json::json;
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::output::print_json;
use synod_cli::target::Target;
use synod_cli::{note, outln};
use synod_http::backup::external::Source;

use crate::args::RestoreArgs;
use crate::saved::{Reader, Saved};
use crate::survey::Survey;

/// Restores the path `only` from a backup that has been checked.
pub(crate) async fn run(
    args: &RestoreArgs,
    only: &str,
    (file, saved): (&Path, &Saved),
    (target, survey): (&Target, &Survey),
) -> Result<Exit> {
    let refused = |exit, why: &str| Failure::new(exit, format!("{why}; nothing was changed"));
    let to = args.to.as_deref().unwrap_or(only);
    for (index, copy) in (saved.manifest.services.len()..).zip(&saved.copies) {
        let mut transfer = copy.connect(target, survey);
        let selected = transfer.select(only, to, &mut Reader::open(file)?.chunks_of(index));
        let Some(selected) = selected else { continue };
        let (files, bytes) = selected.map_err(|why| refused(Exit::NotDone, &why))?;
        if !args.overwrite
            && !transfer.is_empty().await.map_err(|why| refused(Exit::NotDone, &why))?
        {
            let why =
                format!("{to:?} exists: --to names another path, and --overwrite writes there");
            return Err(refused(Exit::NotDone, &why));
        }

        let failures = Cell::new(0);
        let report = |name: &str, why: &str| {
            failures.set(failures.get() + 1);
            note!("{name:?} is not restored: {why}");
        };
        let missing = || saved.missing.iter().filter(|missing| missing.service == copy.name);
        let mut reader = Reader::open(file)?;
        let lost = missing().map(|missing| missing.name.as_str()).collect();
        let written = transfer
            .write_back(Source {
                chunks: &mut reader.chunks_of(index),
                missing: lost,
                refused: &report,
            })
            .await;
        let in_part =
            |why| Failure::new(Exit::Unknown, format!("{why}; a part may have been written"));
        written.map_err(in_part)?;
        reader.end().map_err(|why| in_part(why.into()))?;

        for lost in missing().filter(|missing| Path::new(&missing.name).starts_with(only)) {
            report(&lost.name, "the backup lacks it");
        }
        match args.json {
            true => print_json(&json!({ "path": only, "to": to, "files": files, "bytes": bytes })),
            false => outln!("restored {only:?} as {to:?}; files: {files}, bytes: {bytes}"),
        }
        return Ok(if failures.get() == 0 { Exit::Done } else { Exit::Unknown });
    }
    Err(refused(Exit::NotDone, "this backup has no files"))
}
