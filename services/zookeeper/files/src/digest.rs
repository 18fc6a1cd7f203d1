//! The digest of a tree, which ZooKeeper 3.6 and later store with each transaction.

use flate2::Crc;
use synod_zookeeper_core::Tree;
use synod_zookeeper_core::jute::{Reader, Writer};

const VERSION: i32 = 2;

/// The digest in the bytes that follow a transaction, if they hold one of the known version.
pub(crate) fn stored(rest: &[u8]) -> Option<u64> {
    let input = &mut Reader(rest);
    let (version, digest) = (input.int().ok()?, input.long().ok()?);
    (version == VERSION && input.0.is_empty()).then_some(digest.cast_unsigned())
}

/// The sum of the nodes' checksums. `None` if it cannot be compared with that of the transaction `zxid`.
pub(crate) fn of(tree: &Tree, zxid: i64) -> Option<u64> {
    let mut sum = 0_u64;
    for (path, node) in tree.nodes(None).filter(|(path, _)| !path.starts_with("/zookeeper/")) {
        // The snapshot may show later transactions. The bytes of other paths depend on the server's locale.
        if node.mzxid.max(node.pzxid) > zxid || !path.is_ascii() {
            return None;
        }
        let mut stat = Vec::new();
        stat.long(node.czxid).long(node.mzxid).long(node.pzxid).long(node.ctime).long(node.mtime);
        stat.int(node.version).int(node.created).int(node.aversion).long(node.owner().0);

        let mut checksum = Crc::new();
        for part in [path.trim_end_matches('/').as_bytes(), node.bytes(), &stat] {
            checksum.update(part);
        }
        sum = sum.wrapping_add(checksum.sum().into());
    }
    Some(sum)
}
