//! `apply` with several files: checks them all, and then applies one after another.

use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::note;

use crate::app_file::AppFile;
use crate::args::Apply;
use crate::master::Master;
use crate::rollout;

/// Reads the files, and refuses those that contradict each other.
pub(crate) fn read(args: &Apply) -> Result<Vec<AppFile>> {
    if args.follow.detach && args.files.len() > 1 {
        return Err(Failure::usage(
            "--detach takes one file, because each waits for the one before",
        ));
    }
    let mut files: Vec<AppFile> = Vec::new();
    for path in &args.files {
        let file = AppFile::read(path)?;
        // The master checks each file alone, so it would notice these only after a change.
        for earlier in &files {
            let shared = match file.definition.port {
                _ if file.name == earlier.name => format!("the name {}", file.name),
                Some(port) if earlier.definition.port == Some(port) => format!("port {port}"),
                _ => continue,
            };
            let [first, second] = [&earlier.path, path].map(|path| path.display());
            let what = format!("{first} and {second} both have {shared}; nothing was changed");
            return Err(Failure::usage(what));
        }
        files.push(file);
    }
    Ok(files)
}

/// Applies the files until one fails, so that an app starts only after its migration has succeeded.
pub(crate) async fn in_order(
    master: &mut Master,
    files: &[AppFile],
    args: &Apply,
    json: bool,
) -> Result<Exit> {
    // The master checks the only file when it gets it.
    for file in files.iter().filter(|_| files.len() > 1) {
        rollout::submit(master, file, true).await.map_err(|failure| {
            let what = format!(
                "{}\n{} is refused, so no file was applied",
                failure.what,
                file.path.display()
            );
            // A dry run that gets no answer has certainly had no effect.
            Failure::new(
                if failure.exit == Exit::Unknown { Exit::NotDone } else { failure.exit },
                what,
            )
        })?;
    }

    for (index, file) in files.iter().enumerate() {
        let outcome = rollout::apply(master, file, args, json).await;
        if !matches!(outcome, Ok(Exit::Done)) {
            for skipped in &files[index + 1..] {
                note!(
                    "{} is not applied, because {} has not succeeded",
                    skipped.path.display(),
                    file.name
                );
            }
            return outcome;
        }
    }
    Ok(Exit::Done)
}
