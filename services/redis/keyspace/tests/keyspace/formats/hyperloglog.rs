//! HyperLogLog strings.

use std::ops::Range;

use synod_redis_keyspace::formats::hyperloglog::{Added, Error, Registers, add};

use crate::formats::captured;

/// The string after `element-N` is added for each N in `numbers`.
fn with_elements(text: Option<Vec<u8>>, numbers: Range<u32>) -> Vec<u8> {
    let elements: Vec<_> = numbers.map(|number| format!("element-{number}")).collect();
    let elements: Vec<_> = elements.iter().map(String::as_bytes).collect();
    match add(text.as_deref(), &elements).unwrap() {
        Added::Unchanged => text.unwrap(),
        Added::Replaced(text) => text,
        Added::Patches(patches) => {
            patches.iter().fold(text.unwrap(), |mut text, (offset, bytes)| {
                text[*offset..][..bytes.len()].copy_from_slice(bytes);
                text
            })
        }
    }
}

#[test]
fn counts_and_lengths_equal_those_of_valkey() {
    for (elements, count, length) in [
        (0, 0, 18),
        (1, 1, 21),
        (100, 100, 287),
        (1000, 994, 1870),
        (1700, 1697, 2995),
        (5000, 4972, 12_304),
        (100_000, 100_917, 12_304),
    ] {
        let text = with_elements(None, 0..elements);
        assert_eq!((Registers::read(&text).unwrap().count(), text.len()), (count, length));
    }
    assert_eq!(with_elements(None, 0..20), captured("hyperloglog"));
}

#[test]
fn patches_and_merges_equal_one_addition() {
    let whole = with_elements(None, 0..30_000);
    let mut text = with_elements(None, 0..5000);
    let mut merged = Registers::read(&text).unwrap();
    merged.merge(&Registers::read(&with_elements(None, 4000..30_000)).unwrap());
    assert_eq!(merged.write(), whole);

    // The patches must also invalidate a cached count.
    text[15] = 0;
    for number in 5000..6000 {
        text = with_elements(Some(text), number..number + 1);
    }
    assert_eq!(with_elements(Some(text), 6000..30_000), whole);
    for text in [whole, captured("hyperloglog")] {
        assert_eq!(add(Some(&text), &[b"element-1"]), Ok(Added::Unchanged));
    }
}

#[test]
fn damaged_strings_are_refused() {
    let sparse = captured("hyperloglog");
    let mut dense = with_elements(None, 0..5000);
    assert_eq!(Registers::read(b"HYLL\x01"), Err(Error::WrongType));
    assert_eq!(add(Some(&dense[..100]), &[]), Err(Error::WrongType));
    assert_eq!(Registers::read(&[&sparse[..], b"x"].concat()), Err(Error::Corrupted));
    for length in 16..sparse.len() {
        assert_eq!(Registers::read(&sparse[..length]), Err(Error::Corrupted));
    }

    dense[16..].fill(0xff);
    assert!(i64::try_from(Registers::read(&dense).unwrap().count()).is_ok());
}
