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

/// Whether the tree contradicts the digest that is stored with the transaction `zxid`.
pub(crate) fn differs(tree: &Tree, zxid: i64, stored: u64) -> bool {
    // The snapshot may show later transactions.
    if tree.nodes(None).any(|(_, node)| node.mzxid.max(node.pzxid) > zxid) {
        return false;
    }
    // ZooKeeper encodes paths as its locale does: in UTF-8, ASCII or ISO 8859-1.
    let narrow = |path: &str, max: u8| {
        let byte = |letter| u8::try_from(letter).ok().filter(|byte| *byte <= max).unwrap_or(b'?');
        path.chars().map(byte).collect()
    };
    sum(tree, |path| path.into()) != stored
        && [0x7f, 0xff].into_iter().all(|max| sum(tree, |path| narrow(path, max)) != stored)
}

fn sum(tree: &Tree, encode: impl Fn(&str) -> Vec<u8>) -> u64 {
    let mut sum = 0_u64;
    for (path, node) in tree.nodes(None).filter(|(path, _)| !path.starts_with("/zookeeper/")) {
        let mut stat = Vec::new();
        stat.long(node.czxid).long(node.mzxid).long(node.pzxid).long(node.ctime).long(node.mtime);
        stat.int(node.version).int(node.created).int(node.aversion).long(node.owner().0);

        let mut checksum = Crc::new();
        checksum.update(&encode(path.trim_end_matches('/')));
        checksum.update(node.bytes());
        checksum.update(&stat);
        sum = sum.wrapping_add(checksum.sum().into());
    }
    sum
}
