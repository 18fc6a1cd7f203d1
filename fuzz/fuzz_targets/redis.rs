//! Fuzzes Redis's requests and the payloads of `RESTORE`. An even first byte selects requests.
//!
//! Requests must not depend on how the input is split, and must survive another encoding. A payload
//! gets a valid checksum. Its value must survive another encoding, work with the commands of its
//! type, and reach a replica unchanged.
#![no_main]

#[allow(dead_code)]
#[path = "../../services/redis/server/src"]
mod server {
    pub(crate) mod resp;
}

use crc::{CRC_64_REDIS, Crc};
use libfuzzer_sys::fuzz_target;
use synod_redis_keyspace::formats::dump::{self, Consumer, Group, Pending, Stream, Value};
use synod_redis_keyspace::command::Command;
use synod_redis_keyspace::{Config, Keyspace, Now, Protocol, Reply};
use synod_fuzz::{heap, input};

use server::resp::{Parser, ProtocolError, RequestLimits};

const REQUESTS: u8 = 0;
const PAYLOAD: u8 = 1;
/// Low enough for the fuzzer to exceed them.
const LIMITS: RequestLimits = RequestLimits { bytes: 1_000, arguments: 20 };
const MAX_VALUE_BYTES: usize = 256 << 10;
/// The size of the version and the checksum at the end of a payload.
const FOOTER_BYTES: usize = 10;
const NOW: Now = Now { monotonic_ms: 1_000, unix_ms: 1_700_000_000_000 };
static CHECKSUM: Crc<u64> = Crc::<u64>::new(&CRC_64_REDIS);

fuzz_target!(init: input::write_seeds(seeds), |bytes: &[u8]| {
    let Some((&first, rest)) = bytes.split_first() else { return };
    if first % 2 == REQUESTS {
        check_requests(rest, usize::from(first / 2) + 1);
    } else {
        heap::within(64 * MAX_VALUE_BYTES, || check_payload(rest));
    }
});

type Request = Vec<Vec<u8>>;

fn check_requests(bytes: &[u8], step: usize) {
    let whole = heap::within((64 << 10) + 128 * bytes.len(), || parse(bytes, usize::MAX, LIMITS));
    assert_eq!(parse(bytes, step, LIMITS), whole);

    let (requests, _) = whole;
    let encoded: Vec<u8> = requests.iter().flat_map(|request| encode(request)).collect();
    // An inline command is longer as an array.
    let limits = RequestLimits { bytes: 1 << 20, arguments: 1 << 20 };
    assert_eq!(parse(&encoded, usize::MAX, limits), (requests, None));
}

/// Parses input that arrives in pieces of `step` bytes, up to its first error.
fn parse(
    bytes: &[u8],
    step: usize,
    limits: RequestLimits,
) -> (Vec<Request>, Option<ProtocolError>) {
    let mut parser = Parser::default();
    let mut buffer = Vec::new();
    let mut requests = Vec::new();
    for piece in bytes.chunks(step) {
        buffer.extend_from_slice(piece);
        loop {
            let length = match parser.parse(&mut buffer, limits) {
                Ok(Some(length)) => length,
                Ok(None) => break,
                Err(error) => return (requests, Some(error)),
            };
            assert!((1..=limits.bytes).contains(&length));
            let request: Request = parser.with_arguments(&buffer[..length], |arguments| {
                arguments.iter().map(|argument| argument.to_vec()).collect()
            });
            requests.push(request);
            buffer.drain(..length);
        }
        // An incomplete request may exceed the limit only by the line that announces an argument.
        assert!(buffer.len() <= limits.bytes + 24);
        parser.shrink();
    }
    (requests, None)
}

fn encode(request: &[Vec<u8>]) -> Vec<u8> {
    let mut out = format!("*{}\r\n", request.len()).into_bytes();
    for argument in request {
        out.extend_from_slice(format!("${}\r\n", argument.len()).as_bytes());
        out.extend_from_slice(argument);
        out.extend_from_slice(b"\r\n");
    }
    out
}

fn check_payload(body: &[u8]) {
    let mut payload = body.to_vec();
    payload.extend(11_u16.to_le_bytes());
    payload.extend(CHECKSUM.checksum(&payload).to_le_bytes());
    let Ok(value) = dump::decode(&payload, MAX_VALUE_BYTES) else { return };
    assert_eq!(dump::decode(&dump::encode(&value), usize::MAX).as_ref(), Ok(&value));

    let config = Config { max_reply_bytes: MAX_VALUE_BYTES, ..Config::default() };
    let mut primary = Keyspace::new(config.clone());
    let mut effects = Vec::new();
    let mut run = |arguments: &[&[u8]]| {
        let command = Command::find(arguments[0]).expect("the command exists");
        let mut out = Vec::new();
        let mut reply = Reply::new(&mut out, Protocol::Resp2);
        primary.execute(command, arguments, NOW, &mut reply, &mut effects);
    };
    let restore: [&[u8]; 4] = [b"restore", b"k", b"0", &payload];
    run(&restore);
    for line in commands(&value).split(", ").chain(["dump k"]) {
        run(&Vec::from_iter(line.split(' ').map(str::as_bytes)));
    }

    let mut replica = Keyspace::new(config);
    replica.apply(&effects, NOW).expect("a replica accepts the effects");
    assert_eq!(digest(&mut replica), digest(&mut primary));
}

/// Commands that read and change a restored value.
fn commands(value: &Value) -> &'static str {
    match value {
        Value::Text(_) => "pfcount k, pfadd k a, incr k, append k a",
        Value::List(_) => "lrange k 0 -1, lpop k, rpush k a",
        Value::Set(_) => "smembers k, srem k a, sadd k b",
        Value::Hash(_) => "hgetall k, hincrby k a 1, hdel k a",
        Value::SortedSet(_) => "zrange k 0 -1 withscores, zincrby k 1 a, zpopmin k",
        Value::Stream(_) => {
            "xinfo stream k full, xinfo groups k, xinfo consumers k g, xpending k g, \
             xpending k g - + 9, xreadgroup group g c streams k 0, xadd k * a b, \
             xreadgroup group g c streams k >, xautoclaim k g d 0 0, xtrim k maxlen 1, \
             xinfo groups k, xgroup delconsumer k g c"
        }
    }
}

fn digest(keyspace: &mut Keyspace) -> u64 {
    keyspace.begin_digest();
    keyspace.step_digest(usize::MAX).flatten().expect("one step covers all keys")
}

fn words(text: &str) -> Vec<Vec<u8>> {
    text.split(' ').map(|word| word.as_bytes().to_vec()).collect()
}

fn seeds() -> Vec<Vec<u8>> {
    let mut requests = encode(&words("SET key 0123456789 a b c d e f"));
    requests.extend_from_slice(b"*0\r\n*-1\r\nSET \"a\\x41\\n\" 'b\\'c'\r\nGET / HTTP/1.1\r\n");
    let mut seeds = vec![[&[REQUESTS][..], &requests[..]].concat()];

    let pending = vec![Pending { id: 1, delivered_ms: 5, deliveries: 1 }];
    let consumer = Consumer { name: b"c".to_vec(), seen_ms: 5, active_ms: Some(5), pending };
    let consumers = vec![consumer];
    let stream = Stream {
        entries: vec![(1, words("a 1")), (2, words("a 2")), (1 << 64, words("b x c y"))],
        last_id: 1 << 64,
        max_deleted_id: 3,
        entries_added: 4,
        groups: vec![Group { name: b"g".to_vec(), last_id: 1, entries_read: Some(1), consumers }],
    };
    let values = [
        Value::Text(b"12".to_vec()),
        Value::List(words("a b")),
        Value::Set(words("a 1")),
        Value::Hash(vec![(b"a".to_vec(), b"1".to_vec())]),
        Value::SortedSet(vec![(b"a".to_vec(), 1.5)]),
        Value::Stream(stream),
    ];
    for value in &values {
        let payload = dump::encode(value);
        seeds.push([&[PAYLOAD][..], &payload[..payload.len() - FOOTER_BYTES]].concat());
    }

    // Our encoder writes none of these encodings. Each collection is a string with its length.
    let ziplist: &[u8] = b"\x10\x10\0\0\0\x0d\0\0\0\x02\0\0\x01a\x03\xf3\xff";
    let listpack: &[u8] = b"\x0c\x0c\0\0\0\x02\0\x81a\x02\x02\x01\xff";
    let intset: &[u8] = b"\x0c\x02\0\0\0\x02\0\0\0\x01\0\x02\0";
    let compressed: &[u8] = b"\xc3\x05\x0a\0a\xe0\0\0";
    let text_scores: &[u8] = b"\x02\x01a\x031.5\x01b\xfe";
    // Streams of Redis 5 and 7.0 without entries. The group `g` has the consumer `c`.
    let old_group: &[u8] = b"\x01\x01g\0\0\0\x01\x01c\0\0\0\0\0\0\0\0\0";
    let counting_group: &[u8] = b"\x01\x01g\0\0\0\0\x01\x01c\0\0\0\0\0\0\0\0\0";
    // HyperLogLogs must cover exactly 16,384 registers, which mutations would not achieve.
    let sparse: &[u8] = b"\x14HYLL\x01\0\0\0\0\0\0\0\0\0\0\x80\x84\0\x7f\xfd";
    // A compressed string of 12,304 bytes: the header, and 48 repetitions of 256 zeros.
    let mut dense = b"\xc3\x40\xa1\x70\x10\x0fHYLL\0\0\0\0\0\0\0\0\0\0\0\0".to_vec();
    dense.extend(b"\xe0\xf7\0".repeat(48));
    let bodies: [(&[u8], &[u8]); 15] = [
        (&[0], sparse),
        (&[0], dense.as_slice()),
        (&[0], compressed),
        (&[3], text_scores),
        (&[10], ziplist),
        (&[11], intset),
        (&[12], ziplist),
        (&[13], ziplist),
        (&[14, 1], ziplist),
        (&[15, 0, 0, 0, 0], old_group),
        (&[16], listpack),
        (&[17], listpack),
        (&[18, 1, 2], listpack),
        (&[19, 0, 0, 0, 0, 0, 0, 0, 0, 0], counting_group),
        (&[20], listpack),
    ];
    seeds.extend(bodies.map(|(start, rest)| [&[PAYLOAD][..], start, rest].concat()));
    seeds
}
