//! Every command with extreme arguments: alone, blocked, in transactions and in scripts.

use std::collections::BTreeSet;

use synod_engine::NodeId;
use synod_extremes::{Extremes, Grammar};
use synod_redis_keyspace::command::{COMMANDS, Command};
use synod_redis_keyspace::{Keyspace, Kind, Now, Policy, Protocol, Reply, SLOTS};
use synod_redis_scripts::{Limits, Scripts};

use crate::{
    Answer, Commands, Config, Fate, Output, ReplyRoom, Request, Server, State, Time, Work,
};

const START_MS: u64 = 1_700_000_000_000;
const MAX_BYTES: usize = 100_000;

fn grammar() -> Grammar {
    Grammar::new(include_str!("commands.txt"))
}

struct Generator {
    grammar: Grammar,
    /// A run uses a part of the templates, so that the commands of one type meet more often.
    templates: Vec<&'static str>,
    dumped: Vec<u8>,
}

impl Generator {
    fn new(extremes: &mut Extremes) -> Self {
        let grammar = grammar();
        let focus = extremes.pick(&["", "", "<KX>", "<KZ>", "<KL>", "<KT>", "<KP>", "<LUA>"]);
        let templates = grammar.templates().iter().copied();
        let templates =
            templates.filter(|line| line.contains(focus) || extremes.one_in(15)).collect();
        Self { grammar, templates, dumped: Vec::new() }
    }

    fn draw(&self, extremes: &mut Extremes) -> (&'static Command, Vec<Vec<u8>>) {
        let words = self.grammar.expand(extremes.pick(&self.templates), extremes);
        extremes.sending(&words);
        let command = Command::find(words[0].as_bytes()).unwrap();
        let argument =
            |word: String| if word == "DUMPED" { self.dumped.clone() } else { word.into() };
        (command, words.into_iter().map(argument).collect())
    }

    fn note(&mut self, command: &Command, reply: &[u8]) {
        if command.name == "dump" && reply.starts_with(b"$") {
            let start = reply.iter().position(|byte| *byte == b'\n').unwrap() + 1;
            self.dumped = reply.get(start..reply.len() - 2).unwrap_or_default().to_vec();
        }
    }
}

/// A leader, and a follower that applies its entries.
struct Pair {
    servers: [Server; 2],
    scripts: Scripts,
    index: u64,
}

impl Pair {
    fn new() -> Self {
        let config =
            |node| Config { max_reply_bytes: MAX_BYTES, ..Config::new(NodeId(node), node) };
        let mut servers = [1, 2].map(|node| Server::new(config(node)));
        servers[0].set_leader(Some(NodeId(1)));
        let scripts = Scripts::new(servers[0].state().scripts().clone(), Limits::default());
        Self { servers, scripts, index: 0 }
    }

    /// Commits everything. Returns the replies, and the commands that have to wait.
    fn settle(&mut self) -> (Vec<u8>, Vec<Commands>) {
        let [leader, follower] = &mut self.servers;
        let (mut replies, mut blocked) = (Vec::new(), Vec::new());
        loop {
            let mut outputs = Vec::new();
            leader.take_outputs(&mut self.scripts, &mut outputs);
            leader.flush();
            leader.take_outputs(&mut self.scripts, &mut outputs);
            if outputs.is_empty() {
                return (replies, blocked);
            }
            for output in outputs {
                match output {
                    Output::Propose(ticket, entry) => {
                        self.index += 1;
                        leader.apply(self.index, &entry).unwrap();
                        follower.apply(self.index, &entry).unwrap();
                        leader.proposed(ticket, Fate::Applied);
                    }
                    Output::Confirm(ticket) => leader.confirmed(ticket, true),
                    Output::Answer(_, Answer::Done(response, _)) => {
                        replies.extend(response.replies);
                        blocked.extend(response.blocked.map(|(_, command)| command));
                    }
                    _ => {}
                }
            }
        }
    }

    fn submit(&mut self, work: Work, commands: Commands, extremes: &mut Extremes) -> Vec<u8> {
        let protocol = extremes.pick(&[Protocol::Resp2, Protocol::Resp3]);
        // A command whose reply has no room is undone.
        let room = Some(ReplyRoom {
            bytes: extremes.pick(&[4, 9_000, 9_000, 9_000]),
            max_bytes: MAX_BYTES,
        });
        let database = u8::from(extremes.one_in(20));
        let request = Request {
            connection: 1,
            protocol,
            database,
            rights: None,
            may_write: true,
            work,
            commands,
            room,
            is_monitored: false,
            follows: None,
        };
        // The node's own answer must neither panic nor change a key.
        self.servers[0].read(&request);
        self.servers[0].submit(request);

        let (replies, blocked) = self.settle();
        for command in blocked {
            self.submit(Work::Wait, command, extremes);
        }
        extremes.received(&String::from_utf8_lossy(&replies));
        replies
    }

    fn restore_follower(&mut self) {
        let [leader, follower] = &mut self.servers;
        let id = leader.begin_snapshot();
        let chunks = Vec::from_iter(std::iter::from_fn(|| leader.next_chunk(id, 100)));
        leader.end_snapshot(id);
        follower.install(State::restore([0; 4], chunks.into_iter()).unwrap());
    }
}

#[test]
fn the_grammar_has_every_command() {
    let grammar = grammar();
    let firsts = grammar.templates().iter().filter_map(|template| template.split(' ').next());
    let names: BTreeSet<_> = firsts.flat_map(|first| first.split('|')).collect();
    assert_eq!(names, COMMANDS.iter().map(|command| command.name).collect());
}

#[test]
fn no_command_panics_on_the_durable_port() {
    synod_extremes::run(200, &["a"], |extremes| {
        let mut generator = Generator::new(extremes);
        let mut pair = Pair::new();
        let mut elapsed_ms = 0;
        for _ in 0..500 {
            if elapsed_ms == 0 || extremes.one_in(20) {
                elapsed_ms += 1 + extremes.pause().as_millis() as u64;
                pair.servers[0].set_time(Time { elapsed_ms, wall_ms: START_MS + elapsed_ms });
                while pair.servers[0].tick() {}
            }

            let is_transaction = extremes.one_in(8);
            let mut commands = Commands::default();
            let mut last = &COMMANDS[0];
            for _ in 0..if is_transaction { 3 } else { 1 } {
                let (command, mut args) = generator.draw(extremes);
                if extremes.one_in(8) {
                    let call = ["eval", "return redis.pcall(unpack(ARGV))", "0"];
                    args.splice(..0, call.map(Vec::from));
                }
                commands.push(&args);
                last = command;
            }
            let work = if is_transaction { Work::Transaction(0) } else { Work::Pipeline };
            generator.note(last, &pair.submit(work, commands, extremes));

            if extremes.one_in(100) {
                pair.servers[0].cancel_all();
                pair.settle();
                pair.restore_follower();
            }
        }
    });
}

/// The sharded cache adds eviction, replicas that apply effects, and copies of slots.
#[test]
fn no_command_panics_in_a_shard_or_its_replica() {
    synod_extremes::run(200, &["a"], |extremes| {
        let mut generator = Generator::new(extremes);
        let new = || {
            Keyspace::new(synod_redis_keyspace::Config {
                max_reply_bytes: MAX_BYTES,
                ..Default::default()
            })
        };
        let (mut primary, mut replica) = (new(), new());
        primary.set_memory_limit(extremes.pick(&[0, 0, 20_000]), extremes.pick(&Policy::ALL));
        let mut now = Now { monotonic_ms: 1, unix_ms: START_MS };
        for _ in 0..500 {
            let (command, args) = generator.draw(extremes);
            let args = Vec::from_iter(args.iter().map(Vec::as_slice));
            let (mut out, mut effects) = (Vec::new(), Vec::new());
            if command.accepts(args.len())
                && command.key_positions(&args).all(|at| at < args.len())
                && command.kind == Kind::Data
            {
                let mut reply = Reply::new(&mut out, Protocol::Resp2);
                primary.execute(command, &args, now, &mut reply, &mut effects);
                generator.note(command, &out);
            }

            if extremes.one_in(20) {
                let pause_ms = extremes.pause().as_millis() as u64;
                now = Now {
                    monotonic_ms: now.monotonic_ms + pause_ms,
                    unix_ms: now.unix_ms + pause_ms,
                };
                primary.maintain(now, &mut effects);
            }
            if extremes.one_in(100) {
                replica = new();
                effects.clear();
                let mut dump = synod_redis_keyspace::Dump::new(0..SLOTS as u16);
                while !dump.step(&primary, 100, Some(now), &mut effects) {}
            }
            replica.apply(&effects, now).unwrap();
        }
    });
}
