//! Reads a backup for `synod restore --data-dir`.
//!
//! Each member is restored by a command of its own, so the result depends on the file alone.

use synod_cli::exit::{Exit, Failure, Result};
use synod_consensus::StateMachine;
use synod_error::{Context, ErrorMessage, bail};
use synod_kv_core::Store;
use synod_rights::{AUTH, KV, Rights};

use crate::RestoreArgs;
use crate::saved::{self, Purpose, Reader};

/// The keys and the users in the backup that `args` name, as they were saved.
/// Fails if the backup is damaged, or holds another service.
pub fn read_for_member(args: &RestoreArgs) -> Result<(Store, Rights)> {
    let file = args.file();
    let path = if file.is_dir() { saved::choose(file, Purpose::Restore)? } else { file.into() };
    if !args.skip_hash_check {
        saved::require_checksum(&path)?;
    }
    let mut reader = Reader::open(&path)?;
    let states = read(&mut reader);
    // Damage explains why a service could not be read, so it is reported first.
    reader.end().and(states).map_err(|why| {
        Failure::new(Exit::Data, format!("{}: {why}; nothing was changed", path.display()))
    })
}

fn read(reader: &mut Reader) -> std::result::Result<(Store, Rights), ErrorMessage> {
    let manifest = reader.manifest().cloned().unwrap_or_default();
    let names = manifest.services.iter().map(|held| &held.name).chain(&manifest.copied);
    let (mut store, mut rights) = (None, Rights::default());
    for (index, name) in names.enumerate() {
        let chunks = reader.chunks_of(index);
        match name.as_str() {
            KV => store = Some(Store::new().restore(chunks).context(name)?),
            AUTH => rights = rights.restore(chunks).context(name)?,
            _ => bail!("it also holds {name}, which only --dir restores"),
        }
    }
    Ok((store.ok_or("it has no keys")?, rights))
}
