//! The format of the store's chunks in a backup.
//!
//! A page without expiry has the first format, which all releases read. Any other page begins with
//! [`TIMED`], so that older releases refuse it and do not restore its values for ever.

use bytes::Bytes;
use serde::Serialize;
use synod_error::ErrorMessage;
use synod_http::backup::external::Sink;
use synod_store_core::Keyspace;
use synod_store_core::export::Rows;

/// The start of a page with expiry. In the first format, these bytes would be an empty name, no
/// copies, and an unknown handling of conflicts.
const TIMED: &[u8] = &[0, 0, 0x7f];

/// Average size of the runs of rows that a folder of backups stores again if one row has changed.
const PART_BYTES: u64 = 4 << 10;

/// One chunk of a backup: some keys of one keyspace, each with its values and their deadlines.
#[derive(PartialEq, Debug)]
pub(super) struct Page {
    pub(super) keyspace: Keyspace,
    pub(super) default_ttl_ms: Option<u64>,
    pub(super) rows: Rows,
}

impl Page {
    pub(super) fn decode(chunk: &[u8]) -> Result<Self, ErrorMessage> {
        if let Some(timed) = chunk.strip_prefix(TIMED) {
            let (keyspace, default_ttl_ms, rows) =
                synod_codec::decode(timed).map_err(ErrorMessage::new)?;
            return Ok(Self { keyspace, default_ttl_ms, rows });
        }
        let (keyspace, rows): (_, Vec<(Bytes, Vec<Bytes>)>) =
            synod_codec::decode(chunk).map_err(ErrorMessage::new)?;
        let lasting = |values: Vec<Bytes>| values.into_iter().map(|value| (value, None)).collect();
        let rows = rows.into_iter().map(|(key, values)| (key, lasting(values))).collect();
        Ok(Self { keyspace, default_ttl_ms: None, rows })
    }

    pub(super) fn save(&self, sink: &mut dyn Sink) -> Result<(), ErrorMessage> {
        let mut values = self.rows.iter().flat_map(|(_, values)| values);
        let mut chunk = Vec::new();
        if self.default_ttl_ms.is_some() || values.any(|(_, deadline_ms)| deadline_ms.is_some()) {
            chunk.extend(TIMED);
            synod_codec::encode(&(&self.keyspace, self.default_ttl_ms), &mut chunk);
            return save_with_rows(chunk, &self.rows, sink);
        }

        synod_codec::encode(&self.keyspace, &mut chunk);
        let rows = self.rows.iter().map(|(key, values)| {
            (key.clone(), Vec::from_iter(values.iter().map(|(value, _)| value)))
        });
        save_with_rows(chunk, &Vec::from_iter(rows), sink)
    }
}

/// Appends `rows` to `chunk`, and saves it.
fn save_with_rows(
    mut chunk: Vec<u8>,
    rows: &[(Bytes, impl Serialize)],
    sink: &mut dyn Sink,
) -> Result<(), ErrorMessage> {
    synod_codec::encode(rows, &mut chunk);

    // The rows are the end of the chunk. Each decides alone whether a part begins with it, so
    // an added or deleted row leaves the other parts unchanged.
    let mut cuts = Vec::new();
    let mut offset = chunk.len();
    let mut encoded = Vec::new();
    for row in rows.iter().rev() {
        encoded.clear();
        synod_codec::encode(row, &mut encoded);
        offset -= encoded.len();
        if synod_codec::hash(&row.0) % PART_BYTES < encoded.len() as u64 {
            cuts.push(offset);
        }
    }
    cuts.reverse();
    Ok(sink.chunk_in_parts(&chunk, &cuts)?)
}

#[cfg(test)]
mod tests {
    use synod_store_core::Conflicts;

    use super::*;

    struct Chunk(Vec<u8>);

    impl Sink for Chunk {
        fn chunk(&mut self, chunk: &[u8]) -> Result<(), String> {
            self.0.extend(chunk);
            Ok(())
        }

        fn missing(&mut self, _: &str, why: &str) -> Result<(), String> {
            Err(why.into())
        }
    }

    fn saved(default_ttl_ms: Option<u64>, deadline_ms: Option<u64>) -> Vec<u8> {
        let keyspace = Keyspace { name: "s".into(), n: 3, conflicts: Conflicts::Siblings };
        let rows = vec![("k".into(), vec![("v".into(), deadline_ms)])];
        let page = Page { keyspace, default_ttl_ms, rows };
        let mut chunk = Chunk(Vec::new());
        page.save(&mut chunk).unwrap();
        assert_eq!(Page::decode(&chunk.0), Ok(page));
        chunk.0
    }

    #[test]
    fn only_a_page_with_expiry_leaves_the_released_format() {
        assert_eq!(saved(None, None), [1, b's', 3, 0, 1, 1, b'k', 1, 1, b'v']);
        for chunk in [saved(Some(5), None), saved(None, Some(5))] {
            assert!(synod_codec::decode::<(Keyspace, Vec<(Bytes, Vec<Bytes>)>)>(&chunk).is_err());
        }
    }
}
