//! The commands that concern more than one database.

use synod_redis_keyspace::command::{Command, Id};
use synod_redis_keyspace::{Protocol, Reply, parse_i64};

use super::run::Run;
use crate::crossing::Crossing;
use crate::record::Record;
use crate::state::DATABASES;

/// `MOVE` copies keys up to this size, because no digest can begin before a [`Crossing`] is committed.
const MAX_COPIED_BYTES: usize = 4 << 10;

const SAME: &str = "ERR source and destination objects are the same";

/// Reads the number of a database.
/// Errors: the reply to the client.
pub fn parse_database(arg: &[u8]) -> Result<u8, &'static str> {
    let index = parse_i64(arg).ok_or("ERR value is not an integer or out of range")?;
    index.try_into().ok().filter(|index| *index < DATABASES).ok_or("ERR DB index is out of range")
}

impl Run<'_> {
    /// Runs a command on one database, and returns its reply.
    fn call(&mut self, database: u8, args: &[&[u8]]) -> Vec<u8> {
        let (command, mut out) = (Command::find(args[0]).expect("the command exists"), Vec::new());
        let reply = &mut Reply::new(&mut out, Protocol::Resp2);
        self.on(database, |keyspace, now, effects| {
            keyspace.execute_admitted(command, args, now, reply, effects);
        });
        out
    }

    pub(super) fn across_databases(
        &mut self,
        command: &Command,
        args: &[&[u8]],
        reply: &mut Reply<'_>,
    ) -> Result<(), &'static str> {
        // The reply may show that the source has expired, so the log must get its removal.
        if matches!(command.id, Id::Move | Id::Copy) {
            self.on(self.database, |keyspace, now, effects| {
                keyspace.remove_if_expired(args[1], now, effects);
            });
        }

        match command.id {
            Id::Select => {
                self.database = parse_database(args[1])?;
                reply.ok();
            }
            Id::Flushall => {
                reply.raw(&self.call(self.database, args));
                for database in Vec::from_iter(self.state.databases().map(|(index, _)| index)) {
                    self.call(database, args);
                }
            }
            Id::Move => {
                let target = Some(parse_database(args[2])?)
                    .filter(|target| *target != self.database)
                    .ok_or(SAME)?;
                reply.integer(self.move_key(args[1], target).into());
            }
            Id::Copy => {
                let (mut options, mut target, mut replaces) = (&args[3..], self.database, false);
                while let Some(option) = options.split_off_first() {
                    match &option.to_ascii_lowercase()[..] {
                        b"replace" => replaces = true,
                        b"db" => {
                            target = parse_database(
                                options.split_off_first().ok_or("ERR syntax error")?,
                            )?;
                        }
                        _ => return Err("ERR syntax error"),
                    }
                }
                if (self.database, args[1]) == (target, args[2]) {
                    return Err(SAME);
                }
                reply.integer(self.copy(args[1], (target, args[2]), replaces, "copy_to").into());
            }
            _ => {
                parse_i64(args[1]).ok_or("ERR invalid first DB index")?;
                parse_i64(args[2]).ok_or("ERR invalid second DB index")?;
                let databases = [parse_database(args[1])?, parse_database(args[2])?];
                if databases[0] != databases[1] {
                    self.cross(Crossing { databases, key: None });
                }
                reply.ok();
            }
        }
        Ok(())
    }

    fn cross(&mut self, crossing: Crossing<'_>) {
        self.state.cross(crossing);
        Record::Crossing(crossing).write(self.records);
    }

    fn move_key(&mut self, key: &[u8], target: u8) -> bool {
        let source = self.database;
        if self.state.database(source).key_bytes(key) <= MAX_COPIED_BYTES {
            let is_moved = self.copy(key, (target, key), false, "move_to");
            if is_moved {
                self.on(source, |keyspace, now, effects| keyspace.take_away(key, now, effects));
            }
            return is_moved;
        }

        let exists =
            [source, target].map(|index| self.state.database(index).contains(key, self.now));
        if exists != [true, false] {
            return false;
        }
        // An expired key may still be at the target. Its journal must keep that one.
        self.call(target, &[b"DEL", key]);
        self.cross(Crossing { databases: [source, target], key: Some(key) });
        for (index, event) in [(source, "move_from"), (target, "move_to")] {
            self.on(index, |keyspace, _, _| keyspace.notify(b'g', event, key));
        }
        true
    }

    fn copy(
        &mut self,
        key: &[u8],
        (database, name): (u8, &[u8]),
        replaces: bool,
        event: &'static str,
    ) -> bool {
        let mut changes = Vec::new();
        let is_copied = (replaces || !self.state.database(database).contains(name, self.now))
            && name.len() <= synod_redis_keyspace::MAX_KEY_BYTES
            && self.state.database(self.database).export(key, name, self.now, &mut changes);
        if is_copied {
            self.on(database, |keyspace, now, effects| {
                keyspace.adopt(&changes, now, effects);
                keyspace.notify(b'g', event, name);
            });
        }
        is_copied
    }
}
