//! A leader that is short of buffers, disk or room in its log. The simulation covers failures.

mod cluster;
mod extremes;
mod failovers;
mod gaps;
mod pipelines;
mod pops;
mod reads;

use synod_engine::NodeId;
use synod_redis_keyspace::Protocol;
use synod_redis_scripts::{Limits, Scripts};

use crate::{
    Answer, Channel, Commands, Config, Down, Fate, Output, ReplyRoom, Request, Response, Server,
    State, Time, Up, Work,
};

/// A single node with a log that commits at once.
struct Rig {
    server: Server,
    scripts: Scripts,
    index: u64,
    is_log_busy: bool,
    /// The number of published messages that the node has got.
    messages: usize,
}

pub(crate) fn request(work: Work, lines: &str, room_bytes: usize) -> Request {
    let mut commands = Commands::default();
    lines.split("; ").for_each(|line| commands.push(&Vec::from_iter(line.split(' '))));
    Request {
        connection: 1,
        protocol: Protocol::Resp2,
        database: 0,
        rights: None,
        may_write: !lines.starts_with("GET") && !lines.starts_with("XREAD "),
        work,
        commands,
        room: Some(ReplyRoom { bytes: room_bytes, max_bytes: 100_000 }),
        is_monitored: false,
        follows: None,
    }
}

impl Rig {
    fn start() -> Self {
        let mut server = Server::new(Config::new(NodeId(1), 1));
        server.set_leader(Some(NodeId(1)));
        let scripts = Scripts::new(server.state().scripts().clone(), Limits::default());
        Self { server, scripts, index: 0, is_log_busy: false, messages: 0 }
    }

    /// Carries out all outputs, and returns the answers as text.
    fn settle(&mut self) -> String {
        let mut text = String::new();
        loop {
            let mut outputs = Vec::new();
            self.server.take_outputs(&mut self.scripts, &mut outputs);
            self.server.flush();
            self.server.take_outputs(&mut self.scripts, &mut outputs);
            if outputs.is_empty() {
                return text.replace("\r\n", " ").trim_end().into();
            }
            for output in outputs {
                match output {
                    Output::Propose(ticket, _) if self.is_log_busy => {
                        self.server.proposed(ticket, Fate::Refused);
                    }
                    Output::Propose(ticket, entry) => {
                        self.index += 1;
                        self.server.apply(self.index, &entry).unwrap();
                        self.server.proposed(ticket, Fate::Applied);
                    }
                    Output::Confirm(ticket) => self.server.confirmed(ticket, true),
                    Output::Answer(_, Answer::Done(response, _)) => {
                        text += &String::from_utf8_lossy(&response.replies);
                        text.extend(response.needed_bytes.map(|bytes| format!("needs {bytes} ")));
                    }
                    Output::Answer(_, failure) => panic!("{failure:?}"),
                    Output::Publish(..) => self.messages += 1,
                    _ => {}
                }
            }
        }
    }

    fn submit(&mut self, work: Work, lines: &str, room_bytes: usize) -> String {
        self.server.submit(request(work, lines, room_bytes));
        self.settle()
    }

    fn ask(&mut self, lines: &str) -> String {
        self.submit(Work::Pipeline, lines, 500)
    }

    fn tick_at(&mut self, second: u64) -> String {
        self.server.set_time(Time { elapsed_ms: second * 1_000, wall_ms: second * 1_000 });
        while self.server.tick() {}
        self.settle()
    }
}

#[test]
fn a_command_whose_reply_has_no_room_is_measured_and_changes_nothing() {
    let mut rig = Rig::start();
    let long = "x".repeat(991);
    rig.ask(&format!("SET a {long}; SADD set {long}; SET {long} 1"));
    for (lines, expected) in [
        ("INCR n; GETDEL a; INCR n", ":1 needs 999"),
        ("MGET a a a", "needs 3001"),
        ("SRANDMEMBER set -3", "needs 3001"),
        ("KEYS x*", "needs 1003"),
        ("EVAL redis.call('incr','n');return(redis.call('get','a')) 0", "needs 999"),
        (
            "SRANDMEMBER set -999; GET n",
            "-ERR reply is longer than 100000 bytes; ask for less $1 1",
        ),
    ] {
        assert_eq!(rig.ask(lines), expected);
    }

    assert_eq!(rig.submit(Work::Wait, "XREAD BLOCK 0 STREAMS log 0", 500), "");
    assert_eq!(rig.ask(&format!("XADD log 1-1 f {long}")), "needs 1044 $3 1-1");
}

#[test]
fn a_kept_reply_serves_only_the_next_request_and_ends_with_an_undo_or_after_a_time() {
    let mut rig = Rig::start();
    let fetch = |rig: &mut Rig, follows| {
        rig.server.submit(Request { follows, ..request(Work::Pipeline, "GET a", 2_000) });
        rig.settle()
    };
    let keep = |rig: &mut Rig| rig.server.submit(request(Work::Pipeline, "GET a", 500));
    let write = |rig: &mut Rig, line| {
        rig.server.submit(Request { connection: 2, ..request(Work::Pipeline, line, 500) });
    };

    for (is_continued, expected) in [(true, "$1000 "), (false, "$-1")] {
        write(&mut rig, "SETRANGE a 999 x");
        let number = keep(&mut rig);
        write(&mut rig, "DEL a");
        rig.settle();
        assert_eq!(rig.server.held_bytes(), 1_009);
        assert!(fetch(&mut rig, is_continued.then_some(number)).starts_with(expected));
        assert_eq!(rig.server.held_bytes(), 0);
    }

    rig.is_log_busy = true;
    write(&mut rig, "SETRANGE a 999 x");
    let number = keep(&mut rig);
    assert_eq!(rig.settle(), "needs 1009");
    assert_eq!(fetch(&mut rig, Some(number)), "$-1");

    rig.is_log_busy = false;
    assert_eq!(rig.tick_at(1), ":1000");
    keep(&mut rig);
    rig.settle();
    rig.tick_at(3);
    assert_eq!(rig.server.held_bytes(), 0);
}

#[test]
fn a_read_only_script_publishes_once_if_its_reply_has_no_room() {
    let mut rig = Rig::start();
    rig.ask("SETRANGE a 999 x");
    rig.server.listen(Channel::Plain, b"news", 1);
    let script = "EVAL_RO redis.call('publish','news','a');return(redis.call('get','a')) 0";

    // The second request follows no response, as after a failover or a long wait for room.
    for room_bytes in [500, 2_000] {
        rig.server.submit(request(Work::Pipeline, script, room_bytes));
        rig.settle();
    }
    assert_eq!(rig.messages, 1);
}

#[test]
fn one_push_builds_only_a_few_large_replies_for_blocked_clients() {
    let mut rig = Rig::start();
    for _ in 0..100 {
        assert_eq!(rig.submit(Work::Wait, "BRPOPLPUSH ring ring 0", 500), "");
    }
    let answers = rig.ask(&format!("RPUSH ring {}", "x".repeat(90_000)));
    assert_eq!(answers.matches("$90000").count(), 24);
    assert_eq!(answers.matches("needs 90010").count(), 76);
}

#[test]
fn a_transaction_keeps_its_watches_while_it_waits_for_room() {
    let mut rig = Rig::start();
    let value = format!("*2 :1 $991 {}x", "\0".repeat(990));
    for (meanwhile, expected) in [("GET n", value.as_str()), ("INCR n", "*-1")] {
        rig.ask("SETRANGE a 990 x; WATCH n");
        assert_eq!(rig.submit(Work::Transaction(1), "INCR n; GET a", 500), "needs 1007");
        rig.ask(meanwhile);
        assert_eq!(rig.submit(Work::Transaction(1), "INCR n; GET a", 1007), expected);
    }
}

#[test]
fn a_leader_with_full_links_puts_off_large_replies_even_without_a_limit_on_their_room() {
    let mut rig = Rig::start();
    rig.ask("SETRANGE a 9999 x");
    rig.server.pressure_mut().unsent_bytes = 1 << 30;
    let unlimited = Request { room: None, ..request(Work::Pipeline, "GET a", 0) };
    let mut bytes = Vec::new();
    Up::Request(1, unlimited.clone()).write(&mut bytes);
    assert_eq!(Up::read(&bytes), Ok(Up::Request(1, unlimited.clone())));
    rig.server.submit(unlimited);
    assert_eq!(rig.ask("INCR n"), ":1");

    rig.server.pressure_mut().unsent_bytes = 0;
    assert!(rig.tick_at(1).starts_with("$10000"));
}

#[test]
fn a_low_disk_refuses_only_writes_that_add_data() {
    let mut rig = Rig::start();
    rig.ask("MSET a 1 b 1 c 1; RPUSH jobs 1 2 3; HSET lock me 1");
    rig.ask("XADD log 1-1 f v; XGROUP CREATE log g 0; XREADGROUP GROUP g me STREAMS log >");
    rig.server.pressure_mut().is_disk_low = true;
    for line in ["SET a 2", "PUBLISH news 1", "EVAL redis.call('set','a',2) 0"] {
        assert!(rig.ask(line).starts_with("-MISCONF"), "{line}");
    }
    assert!(rig.submit(Work::Transaction(0), "DEL a; SET x 1", 500).contains("MISCONF"));

    let unlock =
        "redis.call('hincrby','lock','me',-1);redis.call('del','lock');redis.call('publish','c',0)";
    assert_eq!(rig.ask(&format!("EVAL {unlock} 0; EXISTS lock")), "$-1 :0");
    assert_eq!(rig.ask("GETDEL a; UNLINK b; LPOP jobs; LTRIM jobs 0 0"), "$1 1 :1 $1 1 +OK");
    assert_eq!(rig.ask("XACK log g 1-1; XTRIM log MAXLEN 0; EXPIRE c 1"), ":1 :1 :1");
    rig.tick_at(2);
    assert_eq!(rig.ask("DBSIZE; FLUSHALL"), ":2 +OK");

    rig.server.pressure_mut().is_disk_low = false;
    assert_eq!(rig.ask("SET a 2"), "+OK");
}

#[test]
fn the_error_at_the_allowance_names_the_disk_if_that_is_the_cause() {
    let mut rig = Rig::start();
    rig.server.set_allowance(0);
    for (is_disk, cause) in [(false, "maxmemory"), (true, "disk")] {
        rig.server.pressure_mut().is_limited_by_disk = is_disk;
        assert!(rig.ask("SET a 1").contains(cause));
        assert!(rig.ask("EVAL redis.call('set','a',1) 0").contains(cause));
    }
}

#[test]
fn a_busy_log_slows_writers_and_not_readers() {
    let mut rig = Rig::start();
    rig.is_log_busy = true;
    assert_eq!(rig.ask("INCR n"), "");
    rig.server.submit(request(Work::Pipeline, "INCR n", 500));
    assert_eq!(rig.ask("GET n"), "$-1");
    (1..60).for_each(|second| assert_eq!(rig.tick_at(second), ""));

    rig.is_log_busy = false;
    assert_eq!(rig.tick_at(60), ":1 :2");
}

#[test]
fn a_watch_that_is_sent_again_counts_once() {
    let mut rig = Rig::start();
    for (second, watches, expected) in [(1, 2, "*-1"), (2, 1, "*1 :0")] {
        rig.is_log_busy = true;
        assert_eq!(rig.ask("SET other 1; WATCH n"), "");
        rig.is_log_busy = false;
        assert_eq!(rig.tick_at(second), "+OK +OK");
        assert_eq!(rig.submit(Work::Transaction(watches), "EXISTS n", 500), expected);
    }
}

#[test]
fn refused_writes_wait_for_the_snapshot_that_they_would_lengthen() {
    let mut rig = Rig::start();
    let snapshot = rig.server.begin_snapshot();
    rig.is_log_busy = true;
    assert_eq!(rig.ask("INCR n"), "");
    rig.is_log_busy = false;
    assert_eq!(rig.tick_at(1), "");

    rig.server.end_snapshot(snapshot);
    assert_eq!(rig.tick_at(2), ":1");
}

#[test]
fn a_write_survives_a_snapshot_at_its_gateway_unless_the_link_breaks_too() {
    let Rig { mut server, mut scripts, .. } = Rig::start();
    server.set_leader(Some(NodeId(2)));
    let [first, _] = [(); 2].map(|()| server.submit(request(Work::Pipeline, "INCR n", 500)));
    let mut outputs = Vec::new();
    server.take_outputs(&mut scripts, &mut outputs);
    let Some(&Output::Up(link, _)) = outputs.last() else { panic!("{outputs:?}") };
    server.receive_down(link, Down::Welcome);

    server.install(State::new([0; 4]));
    server.receive_down(link, Down::Response(first, Response::default()));
    server.closed(link);
    server.tick();
    server.take_outputs(&mut scripts, &mut outputs);
    outputs.retain(|output| matches!(output, Output::Answer(..)));
    assert!(matches!(
        outputs[..],
        [Output::Answer(_, Answer::Done(..)), Output::Answer(_, Answer::Unknown)]
    ));
}

/// The number of leaders that get a request, if each of five dies while it has the request.
fn leaders_reached(work: Work, line: &str) -> usize {
    let mut gateway = crate::gateway::Gateway::new(1, NodeId(1), synod_engine::Without::default());
    let mut outputs = Vec::new();
    gateway.submit(request(work, line, 500), 0, &mut outputs);
    for leader in 0..5 {
        gateway.connect(crate::LinkId(leader), NodeId(leader + 2), None, &mut outputs);
        gateway.receive(Down::Welcome, 0, &mut outputs);
        gateway.fenced(leader, &mut outputs);
        gateway.broken();
    }
    let reached = outputs.iter().filter(|output| matches!(output, Output::Up(_, Up::Request(..))));
    let reached = reached.count();
    let is_refused =
        outputs.iter().any(|output| matches!(output, Output::Answer(_, Answer::NotRun)));
    assert_eq!(is_refused, reached < 5, "the client learns that its request was given up");
    reached
}

#[test]
fn a_request_outlives_one_leader_and_is_not_sent_to_a_third() {
    assert_eq!(leaders_reached(Work::Pipeline, "GET a"), 2);
    assert_eq!(leaders_reached(Work::Pipeline, "INCR a"), 2);
    assert_eq!(leaders_reached(Work::Wait, "BLPOP a 0"), 5, "it harms no leader");
}
