//! `LCS`: the longest common subsequence of two strings.

use super::{Outcome, Run, SYNTAX, integer, is, next};
use crate::reply::Reply;

/// Maximum product of the two lengths. The table then takes 64 MiB and some tens of milliseconds.
const MAX_CELLS: usize = 16 << 20;

/// Bytes that are in the subsequence and adjacent in both strings: the two starts, and the length.
type Stretch = (usize, usize, usize);

/// The stretches of the subsequence, from the last one on. Ties are resolved as in Redis.
fn stretches(left: &[u8], right: &[u8]) -> Vec<Stretch> {
    let width = right.len() + 1;
    let mut lengths = vec![0_u32; (left.len() + 1) * width];
    for (row, byte) in left.iter().enumerate() {
        for (column, other) in right.iter().enumerate() {
            let corner = row * width + column;
            lengths[corner + width + 1] = match byte == other {
                true => lengths[corner] + 1,
                false => lengths[corner + 1].max(lengths[corner + width]),
            };
        }
    }

    let (mut found, mut row, mut column) = (Vec::<Stretch>::new(), left.len(), right.len());
    while row > 0 && column > 0 {
        if left[row - 1] == right[column - 1] {
            let continued = found.pop_if(|last| (last.0, last.1) == (row, column));
            (row, column) = (row - 1, column - 1);
            found.push((row, column, continued.map_or(1, |(.., length)| length + 1)));
        } else if lengths[(row - 1) * width + column] > lengths[row * width + column - 1] {
            row -= 1;
        } else {
            column -= 1;
        }
    }
    found
}

impl Run<'_> {
    pub(super) fn lcs(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        let (mut rest, mut given, mut min_length) = (&args[3..], [false; 3], 0);
        while let Some(option) = rest.split_off_first() {
            match ["len", "idx", "withmatchlen"].iter().position(|name| is(option, name)) {
                Some(index) => given[index] = true,
                None if is(option, "minmatchlen") => min_length = integer(next(&mut rest)?)?,
                None => return Err(SYNTAX),
            }
        }
        let keys = [self.key(args[1]), self.key(args[2])];
        let [Ok(left), Ok(right)] = keys.map(|key| self.text(key).map(Option::unwrap_or_default))
        else {
            return Err("ERR The specified keys must contain string values".into());
        };
        if (left.len() + 1).saturating_mul(right.len() + 1) > MAX_CELLS {
            return Err(format!(
                "ERR String too long for LCS: the lengths may multiply to {MAX_CELLS}"
            )
            .into());
        }

        let mut found = stretches(left, right);
        let total = found.iter().map(|(.., length)| *length as i64).sum();
        match given {
            [true, true, _] => {
                return Err(
                    "ERR If you want both the length and indexes, please just use IDX.".into()
                );
            }
            [true, ..] => reply.integer(total),
            [_, true, has_lengths] => {
                found.retain(|(.., length)| *length as i64 >= min_length);
                reply.map(2);
                reply.bulk(b"matches");
                reply.array(found.len());
                for (row, column, length) in found {
                    reply.array(2 + usize::from(has_lengths));
                    for start in [row, column] {
                        reply.array(2);
                        reply.integer(start as i64);
                        reply.integer((start + length - 1) as i64);
                    }
                    if has_lengths {
                        reply.integer(length as i64);
                    }
                }
                reply.bulk(b"len");
                reply.integer(total);
            }
            _ => {
                let parts = found.iter().rev().map(|(row, _, length)| &left[*row..row + length]);
                reply.bulk(&Vec::from_iter(parts).concat());
            }
        }
        Ok(())
    }
}
