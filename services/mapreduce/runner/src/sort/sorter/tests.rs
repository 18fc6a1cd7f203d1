//! Whatever the memory, the same records come back in the same order.

use synod_engine::Random;

use super::*;

/// Records with many equal keys, some long, some empty, some that differ only in zeros or only
/// after many bytes.
fn records(random: &mut Random, count: usize) -> Vec<(Vec<u8>, Vec<u8>)> {
    let record = |number: usize| {
        let length = random.between(0, 12) as usize;
        let mut key: Vec<u8> =
            (0..length).map(|_| [0, b'a', b'b', 255][random.below(4) as usize]).collect();
        if random.chance(10_000) {
            key.resize(100_000, b'x');
        }
        if random.below(4) == 0 {
            key.splice(..0, vec![b'a'; [7, 16, MAX_SHARED_BYTES + 3][random.below(3) as usize]]);
        }
        (key, number.to_string().into_bytes())
    };
    (0..count).map(record).collect()
}

fn sorted(max_bytes: usize, records: &[(Vec<u8>, Vec<u8>)]) -> Vec<(Vec<u8>, Vec<u8>)> {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("run");
    let mut sorter = Sorter::new(&path, 3, max_bytes, None);
    for (key, value) in records {
        sorter.put(key.len() as u32 % 3, key, value).unwrap();
    }
    let run = sorter.finish().unwrap();
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1, "spills are gone");
    assert_eq!(Run::open(&path, 3).unwrap().parts, run.parts);
    let mut all = Vec::new();
    for part in 0..3 {
        let mut cursor = run.read(part).unwrap();
        while cursor.advance().unwrap() {
            all.push((cursor.key().to_vec(), cursor.value().to_vec()));
        }
    }
    all
}

#[test]
#[ignore = "ci: computes for several seconds"]
fn tiny_memory_gives_the_order_of_ample_memory() {
    for seed in synod_skip::seeds(10) {
        let records = records(&mut Random::new(seed), 30_000);
        let mut right = records.clone();
        // Equal keys stay in the order of the input.
        right.sort_by(|(one, _), (other, _)| (one.len() % 3, one).cmp(&(other.len() % 3, other)));
        assert!(sorted(1 << 30, &records) == right, "seed {seed}, in memory");
        assert!(sorted(0, &records) == right, "seed {seed}, in the least memory");
    }
}

#[test]
fn values_that_are_combined_repeatedly_add_up() {
    let dir = tempfile::tempdir().unwrap();
    let sum = |key: &[u8], values: &mut Values<'_>, out: &mut Writer| {
        out.put(key, values.sum().to_string().as_bytes())
    };
    let mut sorter = Sorter::new(&dir.path().join("run"), 1, 0, Some(Box::new(sum)));
    for number in 0..100_000_u32 {
        sorter.put(0, &(number % 1_000).to_be_bytes(), b"2").unwrap();
    }
    let mut cursor = sorter.finish().unwrap().read(0).unwrap();
    for key in 0..1_000_u32 {
        assert!(cursor.advance().unwrap());
        assert_eq!((cursor.key(), cursor.value()), (&key.to_be_bytes()[..], &b"200"[..]));
    }
    assert!(!cursor.advance().unwrap());
}

#[test]
fn every_damaged_byte_of_a_run_is_noticed() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("run");
    let mut sorter = Sorter::new(&path, 1, 0, None);
    (0..50_u32).for_each(|number| sorter.put(0, &number.to_be_bytes(), b"value").unwrap());
    sorter.finish().unwrap();
    let good = fs::read(&path).unwrap();
    for byte in 0..good.len() {
        let mut bad = good.clone();
        bad[byte] ^= 0x41;
        fs::write(&path, bad).unwrap();
        let read = Run::open(&path, 1).and_then(|run| {
            let mut cursor = run.read(0)?;
            while cursor.advance()? {}
            Ok(())
        });
        assert!(read.is_err(), "byte {byte}");
    }
}

#[test]
fn only_a_run_within_the_given_size_is_left_uncompressed() {
    let dir = tempfile::tempdir().unwrap();
    for (plain_bytes, is_compressed) in [(1 << 20, false), (1_000, true)] {
        let mut sorter =
            Sorter::new(&dir.path().join("run"), 1, 1 << 20, None).plain_up_to(plain_bytes);
        sorter.put(0, b"key", &[0; 10_000]).unwrap();
        let run = sorter.finish().unwrap();
        assert_eq!(run.parts[0].end < 10_000, is_compressed);
        let mut cursor = run.read(0).unwrap();
        assert!(cursor.advance().unwrap());
        assert_eq!(cursor.value(), [0; 10_000]);
    }
}

#[test]
fn the_index_of_an_older_release_is_read() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("run");
    let mut sorter = Sorter::new(&path, 1, 0, None);
    sorter.put(0, b"key", b"value").unwrap();
    let run = sorter.finish().unwrap();

    let mut file = fs::read(&path).unwrap();
    let (index, tail) = file[run.parts[0].end as usize..].split_at_mut(24);
    let unseeded = synod_codec::hash(index).to_le_bytes();
    tail[..8].copy_from_slice(&unseeded);
    fs::write(&path, file).unwrap();
    assert_eq!(Run::open(&path, 1).unwrap().parts, run.parts);
}
