//! The commands that run on the client's own node.

use synod_redis_durable::{Commands, Work, parse_database};
use synod_redis_keyspace::command::{Command, Id};
use synod_redis_keyspace::{Policy, Reply};
use synod_runtime::Unfit;
use tokio::net::TcpStream;

use super::pipeline::NO_LEADER;
use super::session::Session;
use crate::client::config::{self, Setting};
use crate::connection::unless_gone;
use crate::wire::End;

/// Whether the command needs [`Session::run_waiting`] outside a transaction.
pub(super) fn may_wait(command: &Command) -> bool {
    matches!(command.id, Id::Auth | Id::Hello | Id::Config | Id::Wait)
}

impl Session {
    /// Runs a command that [may wait](may_wait).
    pub(super) async fn run_waiting(
        &mut self,
        command: &Command,
        args: &[&[u8]],
        socket: &TcpStream,
        out: &mut Vec<u8>,
    ) -> Result<(), End> {
        match command.id {
            Id::Auth => unless_gone(socket, self.client.auth(args, out)).await,
            Id::Hello => {
                let role = if self.node.is_master() { "master" } else { "replica" };
                unless_gone(socket, self.client.hello(args, Some(role), out)).await
            }
            Id::Wait => {
                self.wait_for_replicas(args, socket, out).await;
                Ok(())
            }
            _ => self.config(args, socket, out).await,
        }
    }

    /// Runs a command of a transaction that was not sent to the leader.
    pub(super) async fn run_queued(
        &mut self,
        command: &Command,
        args: &[&[u8]],
        socket: &TcpStream,
        out: &mut Vec<u8>,
    ) -> Result<(), End> {
        if command.id == Id::Config {
            return self.config(args, socket, out).await;
        }
        self.run_simple(command, args, out);
        Ok(())
    }

    /// Runs a command that never waits.
    pub(super) fn run_simple(&mut self, command: &Command, args: &[&[u8]], out: &mut Vec<u8>) {
        let reply = &mut Reply::new(out, self.client.protocol);
        let verdict = self.node.log().health().verdict();
        match command.id {
            Id::Select => match parse_database(args[1]) {
                Ok(database) => {
                    self.select(database);
                    reply.ok();
                }
                Err(error) => reply.error(error),
            },
            Id::Unwatch => {
                self.unwatch();
                reply.ok();
            }
            // A transaction never waits. Its writes are on a majority by now.
            Id::Wait => match super::wait::parse(args) {
                Ok(_) => reply.integer(self.node.replicas() as i64),
                Err(error) => reply.error(error),
            },
            // Load balancers and probes judge a server by these.
            Id::Ping | Id::Role if self.node.is_cut_off() => reply.error(NO_LEADER),
            Id::Ping | Id::Role if verdict.is_some() => {
                let why = verdict.map(Unfit::refusal).unwrap_or_default();
                reply.error(&format!("LOADING {why}"));
            }
            Id::Role => self.node.role(reply),
            Id::Info => self.info(args, reply),
            _ => assert!(
                self.client.run_simple(command, args, out),
                "{} has no handler",
                command.name
            ),
        }
    }

    /// The settings on data are in the log, so they hold for all nodes and after a restart.
    async fn config(
        &mut self,
        args: &[&[u8]],
        socket: &TcpStream,
        out: &mut Vec<u8>,
    ) -> Result<(), End> {
        self.catch_up().await?;
        let chosen = self.node.lock().server.state().settings().clone();
        let defaults = [
            ("maxmemory", "0"),
            ("maxmemory-policy", Policy::NoEviction.name()),
            ("notify-keyspace-events", ""),
            ("stream-node-max-entries", "100"),
            ("cluster-enabled", "no"),
            ("databases", "16"),
            ("appendonly", "yes"),
            ("appendfsync", "always"),
        ];
        let own = defaults
            .map(|(name, default)| (name, chosen.get(name).map_or(default, String::as_str).into()));
        let quota_bytes = self.node.log().memory().limit_bytes() as u64;
        let refusal = |(name, value): &Setting| match *name {
            "maxmemory-policy" => Some("the durable mode evicts nothing; the sharded cache does"),
            "maxmemory" if value.parse().is_ok_and(|bytes: u64| bytes > quota_bytes) => {
                Some("that exceeds the node's memory_quota_bytes")
            }
            _ => None,
        };
        let reply = &mut Reply::new(out, self.client.protocol);
        let Some(changes) = config::run(&self.client.front, own.into(), refusal, args, reply)
        else {
            return Ok(());
        };
        if changes.is_empty() {
            reply.ok();
            return Ok(());
        }
        let mut commands = Commands::default();
        changes.iter().for_each(|(name, value)| commands.push(&[*name, value.as_str()]));
        out.extend(self.call(Work::Configure, commands, true, socket).await?.response.replies);
        Ok(())
    }
}
