//! `MONITOR` and `SLOWLOG`, which show the commands of one node's clients.

use std::collections::{BTreeMap, VecDeque};
use std::fmt::Write;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicI64};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use synod_io::sync::lock;
use synod_redis_keyspace::{Reply, parse_i64};

use super::{Client, subcommand};
use crate::access::is_word;
use crate::mailbox::{Mailbox, Message};

/// A slow command is kept with this many arguments, and this many bytes of each.
const LOGGED_ARGUMENTS: usize = 32;
const LOGGED_BYTES: usize = 128;

struct SlowCommand {
    id: i64,
    date_s: u64,
    duration_us: i64,
    args: Vec<Vec<u8>>,
    /// The address and the name of the client.
    client: [String; 2],
}

pub(crate) struct Observers {
    monitors: Mutex<BTreeMap<u64, Arc<Mailbox>>>,
    has_monitors: AtomicBool,
    /// The newest first, and the number of all that were ever added.
    slow: Mutex<(VecDeque<SlowCommand>, i64)>,
    /// Negative if no command is logged.
    pub(super) slower_than_us: AtomicI64,
    pub(super) max_slow_commands: AtomicI64,
}

impl Default for Observers {
    fn default() -> Self {
        Self {
            monitors: Mutex::default(),
            has_monitors: false.into(),
            slow: Mutex::default(),
            slower_than_us: 10_000.into(),
            max_slow_commands: 128.into(),
        }
    }
}

impl Observers {
    /// Whether even a command that takes constant time may count as slow.
    #[inline]
    pub(crate) fn times_all(&self) -> bool {
        (0..1_000).contains(&self.slower_than_us.load(Relaxed))
    }

    #[inline]
    pub(crate) fn is_slow(&self, duration: Duration) -> bool {
        u128::try_from(self.slower_than_us.load(Relaxed)).is_ok_and(|us| duration.as_micros() >= us)
    }

    pub(super) fn slowlog(&self, args: &[&[u8]], reply: &mut Reply<'_>) {
        let (commands, _) = &mut *lock(&self.slow);
        match (subcommand(args).as_str(), &args[2..]) {
            ("len", []) => reply.integer(commands.len() as i64),
            ("reset", []) => {
                commands.clear();
                reply.ok();
            }
            ("get", count @ ([] | [_])) => {
                let Some(count @ -1..) = count.first().map_or(Some(10), |count| parse_i64(count))
                else {
                    return reply.error("ERR count should be greater than or equal to -1");
                };
                let count = commands.len().min(count.try_into().unwrap_or(usize::MAX));
                reply.array(count);
                for SlowCommand { id, date_s, duration_us, args, client } in commands.range(..count)
                {
                    reply.array(6);
                    [*id, *date_s as i64, *duration_us]
                        .into_iter()
                        .for_each(|number| reply.integer(number));
                    reply.array(args.len());
                    args.iter().for_each(|arg| reply.bulk(arg));
                    client.iter().for_each(|text| reply.bulk(text.as_bytes()));
                }
            }
            ("help", []) => reply.help("SLOWLOG", &["GET [<count>]", "LEN", "RESET"]),
            _ => reply.unknown_subcommand(args),
        }
    }
}

impl Client {
    pub(super) fn set_monitor(&mut self, is_monitor: bool) {
        if std::mem::replace(&mut self.is_monitor, is_monitor) != is_monitor {
            let mut monitors = lock(&self.front.observers.monitors);
            match is_monitor {
                true => monitors.insert(self.id, self.mailbox.clone()),
                false => monitors.remove(&self.id),
            };
            self.front.observers.has_monitors.store(!monitors.is_empty(), Relaxed);
            drop(monitors);
            self.publish_info();
        }
    }

    /// Whether a monitor wants to see this client's commands.
    #[inline]
    pub(crate) fn is_monitored(&self) -> bool {
        self.front.observers.has_monitors.load(Relaxed) && !self.is_monitor
    }

    /// Starts to time a request, and shows it to the monitors unless it is rejected.
    #[inline]
    pub(crate) fn begin_request(&mut self, args: &[&[u8]]) {
        if args.is_empty() {
            return;
        }
        self.tally.begin_request();
        if self.is_monitored() && self.accept(args).is_some() {
            let address = self.update_info(|info| info.remote.clone());
            self.show_to_monitors(self.database, &address, args);
        }
    }

    /// Shows the monitors a command that a script of this client has called.
    #[inline]
    pub(crate) fn show_script_call(&self, database: u8, args: &[&[u8]]) {
        if self.is_monitored() {
            self.show_to_monitors(database, "lua", args);
        }
    }

    #[cold]
    fn show_to_monitors(&self, database: u8, source: &str, args: &[&[u8]]) {
        let now = synod_io::clock::now();
        let mut line =
            format!("+{}.{:06} [{database} {source}]", now.as_secs(), now.subsec_micros());
        // Even a login that fails may hold a password.
        let has_secret = is_word(args[0], "auth") || is_word(args[0], "hello");
        for (position, arg) in args.iter().enumerate() {
            let arg = if has_secret && position > 0 { b"(redacted)" } else { *arg };
            write!(line, " \"{}\"", arg.escape_ascii().to_string().replace("\\'", "'")).ok();
        }
        line += "\r\n";
        let message = Message::new(line.into(), &self.front.budget);
        lock(&self.front.observers.monitors).values().for_each(|monitor| monitor.send(&message));
    }

    /// Adds a command that [is slow](Observers::is_slow) to the log.
    #[cold]
    pub(crate) fn log_slow(&self, args: &[&[u8]], duration: Duration) {
        let cut = |arg: &&[u8]| match arg.len().saturating_sub(LOGGED_BYTES) {
            0 => arg.to_vec(),
            more => [&arg[..LOGGED_BYTES], format!("... ({more} more bytes)").as_bytes()].concat(),
        };
        let mut kept = Vec::from_iter(args.iter().take(LOGGED_ARGUMENTS).map(cut));
        if args.len() > LOGGED_ARGUMENTS {
            kept[LOGGED_ARGUMENTS - 1] =
                format!("... ({} more arguments)", args.len() + 1 - LOGGED_ARGUMENTS).into();
        }
        let client = self.update_info(|info| [info.remote.clone(), info.name.clone()]);
        let (date_s, duration_us) = (synod_io::clock::now_s(), duration.as_micros() as i64);

        let observers = &self.front.observers;
        let (commands, count) = &mut *lock(&observers.slow);
        commands.push_front(SlowCommand { id: *count, date_s, duration_us, args: kept, client });
        commands.truncate(observers.max_slow_commands.load(Relaxed) as usize);
        *count += 1;
    }
}
