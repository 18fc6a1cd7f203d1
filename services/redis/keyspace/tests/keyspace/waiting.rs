//! Blocked commands, and the idle times of consumers.

use synod_redis_keyspace::command::Command;

use crate::Node;

impl Node {
    fn block(&mut self, number: u64, line: &str) {
        assert!(self.run(line).ends_with("-1"), "{line}");
        let args = Vec::from_iter(line.split(' ').map(str::as_bytes));
        self.keyspace.block(number, Command::find(args[0]).unwrap(), &args);
    }

    /// Runs `line`, and then the waiters that it wakes. Returns their numbers, which index `waits`.
    fn wake(&mut self, line: &str, waits: &[String]) -> Vec<u64> {
        self.run(line);
        let mut woken = Vec::new();
        while let Some(number) = self.keyspace.next_woken(self.now) {
            assert!(
                !self.run(&waits[number as usize]).ends_with("-1"),
                "{line} woke {number} in vain"
            );
            self.keyspace.unblock(number);
            woken.push(number);
        }
        woken
    }
}

fn poll(group: &str, consumer: usize) -> String {
    format!("XREADGROUP GROUP {group} {consumer} COUNT 1 BLOCK 0 STREAMS x >")
}

#[test]
fn only_waiters_that_can_succeed_are_woken_in_their_order() {
    let mut node = Node::new();
    for line in ["XGROUP CREATE x g 0 MKSTREAM", "XGROUP CREATE x other 0"] {
        node.run(line);
    }
    let mut waits = Vec::from_iter((0..1000).map(|consumer| poll("g", consumer)));
    waits[1] = poll("other", 1);
    waits[2] = "XREAD BLOCK 0 STREAMS x 0-0".into();
    waits[3] = "XREAD BLOCK 0 STREAMS y x 0-0 2-0".into();
    waits[4] = "BLPOP l 0".into();
    waits[5] = "BLPOP l 0".into();
    waits[6] = "BZPOPMIN l 0".into();
    waits[9] = poll("other", 9);
    (0..).zip(&waits).for_each(|(number, line)| node.block(number, line));

    for (line, expected) in [
        ("XADD x 1 f v", &[0, 1, 2][..]),
        (&poll("g", 5000), &[]),
        ("XCLAIM x g 7 0 1", &[]),
        ("XAUTOCLAIM x g 8 0 0", &[]),
        ("XACK x g 1", &[]),
        ("EXPIRE x 1000", &[]),
        ("XGROUP DELCONSUMER x g 0", &[]),
        ("XGROUP SETID x g 0", &[7]),
        ("RPUSH l one", &[4]),
        ("ZADD l 1 one", &[6]),
        ("XGROUP DESTROY x other", &[9]),
        ("XADD x 3 f v", &[3, 8]),
        ("XTRIM x MAXLEN 0", &[]),
    ] {
        node.wait(100);
        assert_eq!(node.wake(line, &waits), expected, "{line}");
    }
    assert_eq!(node.wake("FLUSHDB", &waits), Vec::from_iter(10..1000));
}

fn idle_ms(node: &mut Node) -> u64 {
    node.strings("XINFO CONSUMERS x g")[5][1..].parse().unwrap()
}

#[test]
fn empty_polls_are_rarely_replicated_and_no_copy_reports_too_long_an_idle_time() {
    let (mut primary, mut replica) = (Node::new(), Node::new());
    replica.keyspace.set_primary(false);
    primary.run("XGROUP CREATE x g 0 MKSTREAM");
    let mut writes = 0;
    for _ in 0..50 {
        primary.run(&poll("g", 1));
        writes += usize::from(!primary.effects.is_empty());
        primary.send_to(&mut replica);
        primary.wait(2_000);
        replica.wait(2_000);
        assert_eq!(idle_ms(&mut primary), 2_000);
        assert!(idle_ms(&mut replica) <= 2_000);
    }
    assert_eq!(writes, 4);
    primary.run("COPY x y");
    assert_eq!(primary.run("XINFO STREAM y FULL"), primary.run("XINFO STREAM x FULL"));

    // The consumer ends with the old primary.
    replica.keyspace.set_primary(true);
    assert_eq!(idle_ms(&mut replica), 0);
    replica.wait(600_000);
    assert_eq!(idle_ms(&mut replica), 600_000);
}
