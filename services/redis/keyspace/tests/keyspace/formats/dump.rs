//! The payloads of `DUMP` and `RESTORE`.

use crc::{CRC_64_REDIS, Crc};
use rand_core::{Rng as _, SeedableRng as _};
use rand_pcg::Pcg64;
use synod_redis_keyspace::formats::dump::{
    Consumer, Error, Group, Pending, Stream, Value, decode, encode, encode_for,
};

use crate::formats::{captured, from_hex};

const LIMIT: usize = 1 << 20;
const CAPTURED_MS: u64 = 1_798_605_692_111;
const CHECKSUM: Crc<u64> = Crc::<u64>::new(&CRC_64_REDIS);

/// Adds the version of Redis 5 and a correct checksum.
fn seal(body: &[u8]) -> Vec<u8> {
    let mut payload = [body, &[9, 0]].concat();
    payload.extend(CHECKSUM.checksum(&payload).to_le_bytes());
    payload
}

fn words(text: &str) -> Vec<Vec<u8>> {
    text.split(' ').map(Vec::from).collect()
}

fn scores(members: &[(&str, f64)]) -> Value {
    Value::SortedSet(members.iter().map(|&(member, score)| (member.into(), score)).collect())
}

fn id(milliseconds: u128, sequence: u128) -> u128 {
    milliseconds << 64 | sequence
}

fn captured_stream() -> Stream {
    let pending = vec![Pending { id: id(1, 5), delivered_ms: CAPTURED_MS, deliveries: 1 }];
    let consumers = vec![
        Consumer { name: "c".into(), seen_ms: CAPTURED_MS, active_ms: Some(CAPTURED_MS), pending },
        Consumer { name: "idle".into(), seen_ms: CAPTURED_MS, ..Consumer::default() },
    ];
    Stream {
        entries: vec![
            (id(1, 5), words("a 1")),
            (id(2, 0), words("a 2")),
            (id(4, 1), words("b x c y")),
        ],
        last_id: id(4, 1),
        max_deleted_id: id(3, 0),
        entries_added: 4,
        groups: vec![
            Group { name: "g".into(), last_id: id(1, 5), entries_read: Some(1), consumers },
            Group { name: "h".into(), last_id: id(2, 0), ..Group::default() },
        ],
    }
}

fn valkey_payloads() -> Vec<(Vec<u8>, Value)> {
    let long = "x".repeat(70);
    let mut list = words("0 127 -1 4095 -4096 32767 -8388608 2147483647 -9223372036854775808 a");
    list.extend([vec![b'x'; 70], vec![b'y'; 9000], vec![b'z'; 16_378]]);
    let cases = [
        ("int8", Value::Text("-7".into())),
        ("int16", Value::Text("300".into())),
        ("int32", Value::Text("-70000".into())),
        ("text", Value::Text("hello".into())),
        ("lzf", Value::Text("abc".repeat(100).into())),
        ("quicklist", Value::List(list)),
        ("intset16", Value::Set(words("-2 1"))),
        ("intset32", Value::Set(words("-2 70000"))),
        ("intset64", Value::Set(words("-2 1099511627776"))),
        ("set-listpack", Value::Set(words("a 1"))),
        ("set", Value::Set(words(&long))),
        ("hash-listpack", Value::Hash(vec![("a".into(), "1".into())])),
        ("hash", Value::Hash(vec![("a".into(), long.clone().into())])),
        ("zset-listpack", scores(&[("a", f64::NEG_INFINITY), ("b", 1.5), ("c", 2.0)])),
        ("zset", scores(&[(&long, 1.5)])),
        ("stream", Value::Stream(captured_stream())),
    ];
    cases.into_iter().map(|(name, value)| (captured(name), value)).collect()
}

/// Encodings that Valkey 9.1 reads, but does not write by default. They were written by hand.
fn older_payloads() -> Vec<(Vec<u8>, Value)> {
    let pair = "10 10000000 0d000000 0200 000161 03f3 ff";
    let numbers = "29 29000000 1e000000 0600 00f1 02fe80 03c00080 04f0000080 05d000000080 \
                   06e00000000001000000 ff";
    let numbers = (numbers, words("0 -128 -32768 -8388608 -2147483648 4294967296"));
    let node = "01 10 0000000000000001 0000000000000000 1d 1d000000 0a00 \
                0101 0001 0101 816102 0001 0201 0001 0001 816202 0401 ff 01 0100";
    let stream = |entries_read| {
        let consumer =
            Consumer { name: "c".into(), seen_ms: 7, active_ms: Some(7), pending: vec![] };
        Value::Stream(Stream {
            entries: vec![(id(1, 0), words("a b"))],
            last_id: id(1, 0),
            max_deleted_id: 0,
            entries_added: 1,
            groups: vec![Group {
                name: "g".into(),
                last_id: 0,
                entries_read,
                consumers: vec![consumer],
            }],
        })
    };
    let consumers = "00 01 0163 0700000000000000 00";
    let cases = [
        (format!("0a {}", numbers.0), Value::List(numbers.1)),
        (format!("0e 02 {pair} {pair}"), Value::List(words("a 2 a 2"))),
        (format!("0c {pair}"), scores(&[("a", 2.0)])),
        (format!("0d {pair}"), Value::Hash(vec![("a".into(), "2".into())])),
        ("03 02 0161 03312e35 0162 fe".into(), scores(&[("a", 1.5), ("b", f64::INFINITY)])),
        ("12 01 01 0161".into(), Value::List(words("a"))),
        (format!("0f {node} 01 0167 0000 {consumers}"), stream(None)),
        (format!("13 {node} 0100 0000 01 01 0167 0000 00 {consumers}"), stream(Some(0))),
    ];
    cases.into_iter().map(|(body, value)| (seal(&from_hex(&body)), value)).collect()
}

#[test]
fn every_encoding_is_read_and_survives_a_round_trip() {
    for (payload, value) in [valkey_payloads(), older_payloads()].concat() {
        assert_eq!(decode(&payload, LIMIT).as_ref(), Ok(&value), "{payload:x?}");
        assert_eq!(decode(&encode(&value), LIMIT), Ok(value));
    }
}

#[test]
fn a_listpack_may_pad_the_length_after_an_item() {
    let item = vec![b'z'; 16_378];
    let start = from_hex("12 01 02 8000004009 09400000 0100 f0fa3f0000");
    let payload = seal(&[start, item.clone(), from_hex("00ffff ff")].concat());
    assert_eq!(decode(&payload, LIMIT), Ok(Value::List(vec![item])));
}

#[test]
fn streams_of_many_nodes_survive_a_round_trip() {
    let mut rng = Pcg64::seed_from_u64(1);
    let mut stream = Stream { last_id: u128::MAX, entries_added: 500, ..captured_stream() };
    for index in 5..400 {
        let field = vec![rng.next_u32() as u8 % 2];
        let value = vec![0xff; (rng.next_u32() % (1 << (index % 14))) as usize];
        stream.entries.push((id(index << 50, rng.next_u64().into()), vec![field, value]));
    }
    for value in [Value::Stream(stream), Value::Stream(Stream::default())] {
        assert_eq!(decode(&encode(&value), LIMIT), Ok(value));
    }
}

#[test]
fn invalid_values_are_refused() {
    let mut unordered = captured_stream();
    unordered.entries.swap(0, 1);
    for value in [
        Value::List(vec![]),
        Value::Set(vec![]),
        Value::Hash(vec![]),
        Value::Set(words("a a")),
        scores(&[]),
        scores(&[("a", f64::NAN)]),
        Value::Stream(unordered),
        Value::Stream(Stream { last_id: 1, ..captured_stream() }),
    ] {
        assert_eq!(decode(&encode(&value), LIMIT), Err(Error::BadFormat), "{value:?}");
    }
}

#[test]
fn refusals_name_their_reason() {
    let mut damaged = captured("text");
    damaged[3] ^= 1;
    assert_eq!(decode(&damaged, LIMIT), Err(Error::VersionOrChecksum));
    assert_eq!(decode(b"", LIMIT), Err(Error::VersionOrChecksum));
    assert_eq!(decode(&captured("field-expiry"), LIMIT), Err(Error::FieldExpiry));
    assert_eq!(decode(&seal(&[7]), LIMIT), Err(Error::Module));
    assert_eq!(decode(&seal(&[99]), LIMIT), Err(Error::UnknownType(99)));
    assert_eq!(decode(&captured("lzf"), 299), Err(Error::TooLarge));
    assert_eq!(decode(&encode(&Value::List(vec![vec![]; 100])), 1000), Err(Error::TooLarge));

    // Sizes that a payload only claims reserve no memory.
    for body in ["01 81ffffffffffffffff", "00 c3 01 810fffffffffffffff 00"] {
        assert_eq!(decode(&seal(&from_hex(body)), usize::MAX), Err(Error::BadFormat));
    }
}

#[test]
fn damaged_payloads_with_a_correct_checksum_never_panic() {
    let mut rng = Pcg64::seed_from_u64(2);
    for (payload, value) in [valkey_payloads(), older_payloads()].concat() {
        for round in 0..1000 {
            let mut body = if round % 4 == 0 { encode(&value) } else { payload.clone() };
            body.truncate(body.len() - 10);
            for _ in 0..=round % 3 {
                let position = rng.next_u32() as usize % body.len();
                match rng.next_u32() % 8 {
                    0 => body.truncate(position + 1),
                    1 => body[position] = 0xff,
                    _ => body[position] = rng.next_u32() as u8,
                }
            }
            if let Ok(value) = decode(&seal(&body), LIMIT) {
                assert_eq!(decode(&encode(&value), 2 * LIMIT), Ok(value));
            }
        }
    }
}

#[test]
fn a_stream_of_redis_8_8_keeps_the_entry_that_xnack_has_released() {
    // Redis 8.8.0 wrote this after three entries were read by `c`, and the first was released.
    let payload = from_hex(
        "1b011000000000000000010000000000000001c327301130000000140003010001010181610200010220 \
         0a400c000420090001e00009401520130101ff0303010101000003010167030103030000000000000001 \
         000000000000000100000000000000000100000000000000020000000000000001b03ad0e0a201000001 \
         00000000000000030000000000000001b03ad0e0a201000001010163b03ad0e0a2010000b03ad0e0a201 \
         000002000000000000000200000000000000010000000000000003000000000000000101000000000000 \
         0001000000000000000140644064000000 0e00 23300ab90bb74e15",
    );
    let Ok(Value::Stream(stream)) = decode(&payload, LIMIT) else { panic!("not a stream") };
    let consumers = stream.groups[0].consumers.iter();
    let owners =
        consumers.flat_map(|owner| owner.pending.iter().map(|entry| (&owner.name[..], entry.id)));
    assert_eq!(stream.entries.len(), 3);
    assert_eq!(Vec::from_iter(owners), [(&b"c"[..], id(2, 1)), (b"c", id(3, 1)), (b"", id(1, 1))]);
}

#[test]
fn older_servers_get_their_own_version_of_a_stream() {
    let original = captured_stream();
    for (redis_version, kind, version) in [((6, 2), 15, 9), ((7, 0), 19, 10), ((8, 8), 21, 11)] {
        let payload = encode_for(&Value::Stream(original.clone()), redis_version);
        assert_eq!((payload[0], payload[payload.len() - 10]), (kind, version));
        let Ok(Value::Stream(stream)) = decode(&payload, LIMIT) else { panic!("not a stream") };
        assert_eq!(stream.entries, original.entries);
        assert_eq!(stream.groups[0].consumers[0], original.groups[0].consumers[0]);
    }
}
