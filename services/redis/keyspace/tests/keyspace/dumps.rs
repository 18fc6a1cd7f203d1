//! `RESTORE` with extreme payloads, and the commands that can build the same streams.

use synod_redis_keyspace::command::Command;
use synod_redis_keyspace::formats::dump::{Consumer, Group, Pending, Stream, Value, encode};
use synod_redis_keyspace::{Config, Reply};

use crate::Node;

fn restore(node: &mut Node, stream: Stream) -> String {
    let payload = encode(&Value::Stream(stream));
    let args: [&[u8]; 4] = [b"restore", b"k", b"0", &payload];
    let command = Command::find(args[0]).unwrap();
    let mut out = Vec::new();
    let mut reply = Reply::new(&mut out, node.protocol);
    node.keyspace.execute(command, &args, node.now, &mut reply, &mut node.effects);
    String::from_utf8_lossy(&out).trim_end().into()
}

#[test]
fn names_count_towards_the_limit_for_each_pending_entry() {
    let stream = |name_bytes: usize| {
        let pending = (1..=1_000).map(|id| Pending { id, ..Pending::default() }).collect();
        let consumers = vec![Consumer { name: b"c".to_vec(), pending, ..Consumer::default() }];
        let group = Group { name: vec![b'g'; name_bytes], consumers, ..Group::default() };
        Stream { groups: vec![group], ..Stream::default() }
    };
    let mut node = Node::with(Config { max_reply_bytes: 1 << 20, ..Config::default() });
    let refusal = restore(&mut node, stream(10_000));
    assert_eq!(refusal, "-ERR The value in the DUMP payload is too large");
    assert_eq!(restore(&mut node, stream(100)), "+OK");
}

#[test]
fn a_restored_count_of_read_entries_does_not_overflow() {
    let entries = (1..=3).map(|id| (id, vec![b"a".to_vec(), b"b".to_vec()])).collect();
    let entries_read = Some(u64::MAX - 1);
    let groups = vec![Group { name: b"g".to_vec(), last_id: 1, entries_read, consumers: vec![] }];
    let stream = Stream { entries, last_id: 3, max_deleted_id: 0, entries_added: 3, groups };
    let mut node = Node::new();
    assert_eq!(restore(&mut node, stream), "+OK");
    assert_eq!(node.strings("xreadgroup group g c streams k >").join(" "), "k 0-2 a b 0-3 a b");
}

#[test]
fn long_names_limit_the_pending_entries_of_reads_and_claims() {
    let mut node = Node::with(Config { max_reply_bytes: 1 << 20, ..Config::default() });
    let ids = Vec::from_iter((1..=100).map(|number| format!("0-{number}")));
    for id in &ids {
        node.run(&format!("xadd k {id} a b"));
    }
    node.run("xgroup create k g 0");
    // This name allows 53 pending entries.
    let long = "c".repeat(10_000);
    let refusal = "-ERR group and consumer names are too long for so many pending entries";

    assert_eq!(node.run(&format!("xreadgroup group g {long} streams k >")), refusal);
    assert_eq!(node.run(&format!("xreadgroup group g {long} count 40 streams k k > >")), refusal);
    assert_eq!(node.run(&format!("xclaim k g {long} 0 {} force", ids.join(" "))), refusal);
    assert!(node.run("xpending k g").starts_with("*4 :0 "));

    let read = format!("xreadgroup group g {long} count 40 streams k >");
    assert!(node.run(&read).starts_with("*1 "));
    assert_eq!(node.run(&read), refusal);

    assert!(node.run("xreadgroup group g short streams k >").starts_with("*1 "));
    assert!(node.run("xpending k g").starts_with("*4 :100 "));
    assert_eq!(node.run(&format!("xautoclaim k g {long} 0 0")), refusal);
    assert_eq!(node.run(&format!("xreadgroup group g {long} streams k 0")), refusal);
}
