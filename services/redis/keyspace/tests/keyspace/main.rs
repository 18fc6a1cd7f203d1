//! Tests of the keyspace through its public interface.
#![allow(clippy::unwrap_used)]

mod commands;
mod copies;
mod costs;
mod dumps;
mod formats;
mod memory;
mod models;
mod time;
mod waiting;

use synod_redis_keyspace::command::Command;
use synod_redis_keyspace::{Config, Keyspace, Now, Protocol, Reply};

/// A keyspace with a manual clock.
struct Node {
    keyspace: Keyspace,
    now: Now,
    effects: Vec<u8>,
    protocol: Protocol,
}

impl Node {
    fn new() -> Self {
        Self::with(Config::default())
    }

    fn with(config: Config) -> Self {
        let now = Now { monotonic_ms: 1000, unix_ms: 1_700_000_000_000 };
        Self { keyspace: Keyspace::new(config), now, effects: vec![], protocol: Protocol::Resp2 }
    }

    /// Runs a command whose arguments are separated by spaces. Line ends of the reply become spaces.
    fn run(&mut self, line: &str) -> String {
        let args: Vec<_> = line.split(' ').map(str::as_bytes).collect();
        let (command, mut out) = (Command::find(args[0]).unwrap(), Vec::new());
        let mut reply = Reply::new(&mut out, self.protocol);
        self.keyspace.execute(command, &args, self.now, &mut reply, &mut self.effects);
        String::from_utf8_lossy(&out).trim_end().replace("\r\n", " ")
    }

    /// Runs lines of the form `COMMAND => REPLY`.
    #[track_caller]
    fn expect(&mut self, script: &str) {
        for line in script.lines().map(str::trim).filter(|line| !line.is_empty()) {
            let (command, reply) = line.split_once(" => ").unwrap();
            assert_eq!(self.run(command), reply, "{command}");
        }
    }

    /// The strings in a reply.
    fn strings(&mut self, line: &str) -> Vec<String> {
        let reply = self.run(line);
        reply.split(' ').filter(|word| !word.starts_with(['*', '$'])).map(String::from).collect()
    }

    fn wait(&mut self, ms: u64) {
        self.now.monotonic_ms += ms;
        self.now.unix_ms += ms;
    }

    fn maintain(&mut self) -> bool {
        self.keyspace.maintain(self.now, &mut self.effects)
    }

    fn digest(&mut self) -> u64 {
        self.keyspace.begin_digest();
        self.keyspace.step_digest(usize::MAX).flatten().unwrap()
    }

    fn send_to(&mut self, replica: &mut Self) {
        replica.keyspace.apply(&std::mem::take(&mut self.effects), replica.now).unwrap();
    }
}

struct Random(u64);

impl Random {
    fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (self.0 >> 33) as usize % bound
    }
}
