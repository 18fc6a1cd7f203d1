//! Divides the input into the map tasks that Hadoop makes, so that jobs without reduce tasks write
//! the same files.
//!
//! Hadoop gives a line that starts exactly at the end of a split to that split, and a [`Piece`]
//! leaves it to the next. The borders of pieces are therefore one byte later than Hadoop's.

use std::cmp::Reverse;
use std::io::{self, BufRead, BufReader, Read};
use std::ops::Range;

use super::streaming::{InputFormat, MAX_MAPS, Streaming};
use crate::Spec;
use crate::input::{InputFile, Mode, Piece, Split};

/// Makes one split for each piece of each file. An empty file has a split too.
pub(crate) fn cut(files: &[InputFile], spec: &Spec, streaming: &Streaming) -> Vec<Split> {
    let total: u64 = files.iter().map(|file| file.bytes).sum();
    let mut pieces = Vec::new();
    for (file, number) in files.iter().zip(0..) {
        let block_bytes = spec.split_bytes.min(file.chunk_bytes.unwrap_or(u64::MAX));
        let split_bytes = (total / streaming.maps).min(block_bytes).max(streaming.min_split_bytes);
        let mut starts = vec![0];
        if streaming.input == InputFormat::NLine {
            starts.clone_from(&file.split_starts);
        } else if file.is_splittable() && streaming.mode() != Mode::WholeFiles {
            // The last split may be up to a tenth larger than the others.
            let mut start = 0;
            while (file.bytes - start) as f64 / split_bytes as f64 > 1.1 {
                start += split_bytes;
                starts.push(start + 1);
            }
        }
        let ends = starts.iter().skip(1).chain([&file.bytes]);
        let piece =
            |(&offset, &end): (&u64, &u64)| Piece { file: number, offset, bytes: end - offset };
        pieces.extend(starts.iter().zip(ends).map(piece));
    }
    if spec.reduces == Some(0) {
        // Hadoop numbers the largest split first, which decides the names of the output files.
        pieces.sort_by_key(|piece| {
            let range = hadoop_range(piece, files[piece.file as usize].bytes);
            Reverse(range.end - range.start)
        });
    }
    pieces.into_iter().map(|piece| vec![piece]).collect()
}

/// The byte range of Hadoop's split with the same lines as `piece`.
pub(super) fn hadoop_range(piece: &Piece, file_bytes: u64) -> Range<u64> {
    let end = piece.offset + piece.bytes;
    piece.offset.saturating_sub(1)..if end == file_bytes { end } else { end - 1 }
}

/// The offsets at which the splits of `NLineInputFormat` start in a file. Empty for other formats.
pub(crate) fn line_starts<R: Read>(
    spec: &Spec,
    file: &InputFile,
    open: impl FnOnce() -> io::Result<R>,
) -> io::Result<Vec<u64>> {
    let mut starts = Vec::new();
    let streaming = spec.streaming.as_deref();
    let Some(streaming) = streaming.filter(|streaming| streaming.input == InputFormat::NLine)
    else {
        return Ok(starts);
    };
    if !file.is_splittable() {
        return Err(io::Error::other("NLineInputFormat needs uncompressed lines that end with LF"));
    }
    let mut reader = BufReader::new(open()?.take(file.bytes));
    let (mut offset, mut lines) = (0, 0);
    loop {
        let length = reader.skip_until(b'\n')?;
        if length == 0 {
            return Ok(starts);
        }
        if lines % streaming.lines_per_map == 0 {
            starts.push(offset);
        }
        if starts.len() as u64 > MAX_MAPS {
            return Err(io::Error::other(format!(
                "NLineInputFormat would make more than {MAX_MAPS} map tasks; raise \
                 mapreduce.input.lineinputformat.linespermap"
            )));
        }
        (offset, lines) = (offset + length as u64, lines + 1);
    }
}
