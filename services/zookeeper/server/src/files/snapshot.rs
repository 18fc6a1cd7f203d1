//! A snapshot has a header, the sessions, a table of ACLs, the nodes with parents first, and a checksum.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use adler2::{Adler32, adler32_slice};
use synod_error::{ErrorMessage, bail};
use synod_io::capacity::own_memory_bytes;
use synod_io::file::{PRIVATE_MODE, Replacement, create_dir_durably};
use synod_zookeeper_core::jute::{Reader, Writer};
use synod_zookeeper_core::{Acl, CONFIG, Error as Malformed, Identity, Node, State, Tree};

use crate::files::{Error, FOLDER, error, is_node_path, session};

const MAGIC: &[u8] = b"ZKSN";
const VERSION: i32 = 2;
/// The number of the ACL that allows everything. It is not in the table.
const OPEN_ACL: i64 = -1;
const WRITE_BYTES: usize = 1 << 20;

/// Stands for an ACL that was first used after the table was written. The log then has it.
pub(crate) fn missing_acl() -> [Acl; 1] {
    [Acl { permissions: 0, identity: Identity::new("missing", "") }]
}

pub(crate) fn read(path: &Path, zxid: i64) -> Result<State, ErrorMessage> {
    let file = File::open(path).map_err(ErrorMessage::new)?;
    let input: Box<dyn Read> = match path.extension().and_then(|ending| ending.to_str()) {
        Some("gz") => Box::new(flate2::read::GzDecoder::new(file)),
        Some("snappy") => {
            bail!(
                "Snappy is not supported; restart ZooKeeper without snapshot.compression.method, \
                 so that it writes a plain snapshot"
            );
        }
        _ => Box::new(file),
    };

    // The file and its tree are in memory together.
    let max_bytes = own_memory_bytes() / 2;
    let mut bytes = Vec::new();
    input.take(max_bytes as u64).read_to_end(&mut bytes).map_err(ErrorMessage::new)?;
    if bytes.len() == max_bytes {
        bail!("it is larger than half of this machine's memory");
    }
    let mut state = decode(&bytes).map_err(|_| "it is damaged or incomplete")?;
    state.zxid = zxid;
    Ok(state)
}

fn decode(bytes: &[u8]) -> Result<State, Malformed> {
    let input = &mut Reader(bytes);
    if (input.take(4)?, input.int()?) != (MAGIC, VERSION) {
        return Err(Malformed::Marshalling);
    }
    let _database = input.long()?;

    let mut state = State::default();
    let sessions = input.list(|input| Ok((input.long()?, input.int()?)))?;
    state
        .sessions
        .extend(sessions.into_iter().map(|(id, timeout_ms)| (id, session(id, timeout_ms))));
    let mut acls = BTreeMap::new();
    acls.extend(input.list(|input| Ok((input.long()?, Acl::read_list(input)?)))?);
    acls.insert(OPEN_ACL, Acl::for_anyone(Acl::ALL));

    // The root has the empty path, and a slash ends the list.
    state.tree = Tree::empty();
    let missing = missing_acl();
    while let Some(path) = Some(input.text()?).filter(|path| *path != "/") {
        let data = input.buffer()?;
        let acl = acls.get(&input.long()?).map_or(&missing[..], Vec::as_slice);
        let is_valid = path.is_empty() || is_node_path(path);
        if !is_valid || !state.tree.insert(path, Node::read(data, input)?, acl) {
            return Err(Malformed::Marshalling);
        }
    }

    // The digests that later releases append are not needed.
    let checksum = adler32_slice(&bytes[..bytes.len() - input.0.len()]);
    if input.long()? == i64::from(checksum) { Ok(state) } else { Err(Malformed::Marshalling) }
}

/// Writes a snapshot into the folder `version-2` of a data directory. Returns the file's path.
/// Fails if that folder has files, or cannot be written. No file is left then.
pub fn write_snapshot(state: &State, data_dir: &Path) -> Result<PathBuf, Error> {
    // ZooKeeper would replay older logs on top of the snapshot, and trust its old files of epochs.
    let folder = data_dir.join(FOLDER);
    if fs::read_dir(&folder).is_ok_and(|mut entries| entries.next().is_some()) {
        return Err(error(&folder, "it is not empty"));
    }
    let path = folder.join(format!("snapshot.{:x}", state.zxid));
    let write = || {
        create_dir_durably(&folder)?;
        let replacement = Replacement::create(&path, PRIVATE_MODE)?;
        encode(state, replacement.file())?;
        replacement.commit()
    };
    write().map_err(|why| error(&path, why))?;
    Ok(path)
}

fn encode(state: &State, mut file: impl Write) -> io::Result<()> {
    let mut out = Vec::new();
    out.raw(MAGIC).int(VERSION).long(-1).list(&state.sessions, |out, (id, session)| {
        out.long(*id).int(session.timeout_ms);
    });
    let acls = BTreeMap::from_iter(state.tree.acls().zip(1..));
    out.list(&acls, |out, (acl, number)| Acl::write_list(acl, out.long(*number)));

    let mut checksum = Adler32::new();
    for (path, node) in state.tree.nodes(None) {
        // ZooKeeper fills the list of servers from its own configuration.
        let data = if path == CONFIG { Some(&[][..]) } else { node.data.as_deref() };
        node.write(out.text(path.trim_end_matches('/')).buffer(data).long(acls[node.acl()]));
        if out.len() >= WRITE_BYTES {
            checksum.write_slice(&out);
            file.write_all(&out)?;
            out.clear();
        }
    }
    checksum.write_slice(out.text("/"));
    file.write_all(out.long(checksum.checksum().into()).text("/"))
}
