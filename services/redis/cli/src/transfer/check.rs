//! The check: what the source is used for, against what the target offers. It only reads.

use std::collections::BTreeSet;

use synod_cli::output::counted;
use synod_io::size;
use synod_io::sync::lock;
use synod_redis_client::reply;

use super::Move;
use super::extra::Extra;
use super::link::{Error, Link, MAX_REPLY_BYTES, Pipeline, Result, strings, text};
use super::report::Gap;
use super::server::{Info, Server};

/// The commands of operators, replicas and sentinels. An application works without them.
const ADMINISTRATION: &str = "acl bgrewriteaof bgsave cluster command commandlog config debug failover hotkeys \
    lastsave latency lolwut memory migrate module pfdebug pfselftest psync replconf replicaof restore-asking save \
    shutdown slaveof slowlog sync function|dump function|list function|stats script|debug";
/// The commands that a move itself sends, those that clients send without needing them, and one that
/// synod takes although it has no help for it.
const UNREPORTED: &str = "acl|users hpttl pexpiretime client|pause client|unpause \
    client|capa client|setinfo command|docs function|flush";
/// The commands that a move sends, and that a client may need too.
const AMBIGUOUS: &str = "dump restore xsetid";
/// The commands whose keys the sharded cache takes from several slots.
const SPLIT: &str = "mget mset del unlink exists touch";
/// The commands that read a key in pieces, each with the arguments after the key.
const PIECE_READS: &str = "TYPE,STRLEN,GETRANGE 0 0,LLEN,LRANGE 0 0,SCARD,SSCAN 0,HLEN,HSCAN 0,ZCARD,ZRANGE 0 0,XLEN,XRANGE - +";
/// The classes of keyspace events that `A` stands for.
const ALL_EVENTS: &str = "g$lshzxetd";

fn is_listed(list: &str, command: &str) -> bool {
    let parent = command.split('|').next();
    list.split(' ').any(|listed| listed == command || Some(listed) == parent)
}

fn listing(commands: &[&String]) -> String {
    Vec::from_iter(commands.iter().map(|name| name.replace('|', " ").to_uppercase())).join(", ")
}

/// Whether an entry of `COMMAND INFO` describes a command that can have several keys.
fn has_several_keys(entry: &[u8]) -> bool {
    let [_, _, flags, first_key, last_key, ..] = Vec::from_iter(reply::elements(entry))[..] else {
        return false;
    };
    first_key != last_key || reply::elements(flags).any(|flag| text(flag) == "movablekeys")
}

/// A setting, if the server shows it.
pub(super) async fn setting(server: &Server<'_>, name: &str) -> Result<Option<String>> {
    let reply = Link::new(server, 0).ask(&format!("CONFIG GET {name}")).await?;
    Ok(reply.and_then(|reply| reply::elements(&reply).nth(1).map(text)))
}

/// The eviction policy, if the server evicts keys.
fn eviction<'a>(server: &'a Server<'_>) -> Option<&'a str> {
    let policy = server.info.field("maxmemory_policy");
    policy.filter(|policy| *policy != "noeviction" && server.info.number("maxmemory") > 0)
}

impl Move<'_> {
    fn gap(&self, gap: Gap, what: &str, remedy: &str) {
        let mut findings = lock(&self.findings);
        if gap.needs_consent() {
            findings.gap(&gap.to_string(), what, remedy);
        } else {
            findings.harmless_gap(&gap.to_string(), what, remedy);
        }
    }

    fn not_checked(&self, what: &str) {
        lock(&self.findings).not_checked(what);
    }

    /// The sum of a field of `INFO` over the source's servers.
    fn total(&self, name: &str) -> u64 {
        self.sources.iter().map(|source| source.info.number(name)).sum()
    }

    /// `nodes` are all servers that take the commands of the source's clients.
    pub(super) async fn check(&self, nodes: &[Server<'_>]) -> Result<()> {
        for server in
            [&self.sources[0], self.target].into_iter().filter(|server| server.refuses_info)
        {
            self.not_checked(&format!(
                "the memory, clients, replication and expiring fields of {server}, because it refuses INFO"
            ));
        }
        self.check_commands(nodes).await?;
        self.check_rights().await?;
        self.check_settings().await?;
        self.check_logins().await?;
        self.check_databases();
        self.measure("check", self.sources).await?;
        self.check_deletions().await?;
        self.check_sizes().await
    }

    /// Fails if the source's user cannot read keys, before the copy has changed anything.
    async fn check_rights(&self) -> Result<()> {
        let source = &self.sources[0];
        let Some(&database) = source.filled.iter().find(|database| self.covers(**database)) else {
            return Ok(());
        };
        let mut link = Link::new(source, database);
        let Some(mut key) = link.first_key().await? else { return Ok(()) };
        link.call(&[b"PTTL", &key]).await?;

        // A missing key costs nothing to read. This name also matches a user's pattern for a prefix.
        key.extend(b":synod-probe");
        let mut refused = Vec::<&str>::new();
        for line in ["PTTL", "DUMP"].into_iter().chain(PIECE_READS.split(',')) {
            let mut request = Vec::from_iter(line.split(' ').map(str::as_bytes));
            request.insert(1, &key);
            let replies = link.exchange(&Pipeline::of(&request), MAX_REPLY_BYTES).await?;
            if let Err(Error::Denied(_) | Error::Refused(_)) = source.check(replies.get(0)) {
                refused.extend(line.split(' ').next());
            }
        }
        let names = refused.join(", ");
        match refused[..] {
            [] | ["DUMP"] => {}
            ["PTTL", ..] => self.not_checked("the rights of the source's user, which cover only some names of keys"),
            ["DUMP", "TYPE", ..] => {
                return Err(Error::Denied(format!("{source} refuses {names}. Allow DUMP, or +@read")));
            }
            ["DUMP", ..] => self.not_checked(&format!("keys of some types, because the source refuses {names}. Allow +@read")),
            _ => self.not_checked(&format!(
                "keys above 64 MiB or in unknown encodings, because the source refuses {names}. Allow +@read"
            )),
        }
        Ok(())
    }

    async fn check_deletions(&self) -> Result<()> {
        if !self.options.delete_extra {
            return Ok(());
        }
        // A copy reports its deletions itself, and this pass would lengthen its downtime.
        if self.options.check {
            self.find_extra("check", Extra::Count).await?;
            let report = lock(&self.report);
            for (database, &count) in &report.would_delete {
                let keys = counted(count, "key");
                report.line(format_args!(
                    "check: --delete-extra would delete {keys} in database {database}"
                ));
            }
        }

        let emptied = self.target.filled.iter().filter(|&&database| {
            self.covers(database) && !self.filled_databases().any(|filled| filled == database)
        });
        let names =
            Vec::from_iter(emptied.map(|database| format!("database {database}"))).join(", ");
        if !names.is_empty() {
            self.gap(
                Gap::EmptySource,
                &format!("the source has no keys in {names}, so --delete-extra would delete all of the target's there"),
                "Check the URL, or name one database in it",
            );
        }
        Ok(())
    }

    /// The commands that the source has served. A subcommand follows its command after `|`.
    async fn served(&self, nodes: &[Server<'_>]) -> Result<BTreeSet<String>> {
        let mut served = BTreeSet::new();
        for node in nodes {
            let stats = Link::new(node, 0).ask("INFO commandstats").await?;
            let stats = Info(stats.as_deref().map(text).unwrap_or_default());
            // The server has just served `INFO`, so a true list is not empty.
            if !stats.0.contains("cmdstat_") {
                self.not_checked("the commands in use, because the source hides INFO commandstats");
            }
            let lines = stats.0.lines().filter_map(|line| Some(line.split_once(':')?.0));
            let called = lines.filter(|line| stats.figure(line, "calls") > 0);
            served.extend(
                called.filter_map(|line| line.strip_prefix("cmdstat_")).map(str::to_lowercase),
            );
        }
        // Redis 6 does not count subcommands.
        if self.total("tracking_clients") > 0 {
            served.insert("client|tracking".into());
        }
        served.retain(|command| !is_listed(UNREPORTED, command));
        Ok(served)
    }

    async fn check_commands(&self, nodes: &[Server<'_>]) -> Result<()> {
        let served = self.served(nodes).await?;
        let uptime_s = nodes.iter().map(|node| node.info.number("uptime_in_seconds")).min();
        self.not_checked(&format!(
            "the options of commands, and commands that the source has not served since its start {} s ago",
            uptime_s.unwrap_or(0)
        ));

        let mut target = Link::new(self.target, 0);
        let mut lacking = Vec::new();
        let mut atomic = Vec::new();
        for command in &served {
            let (name, subcommand) = command.split_once('|').unwrap_or((command, "help"));
            let Some(found) = target.ask(&format!("COMMAND INFO {name}")).await? else {
                self.not_checked("the commands in use, because the target refuses COMMAND INFO");
                break;
            };
            let mut is_known = reply::elements(&found).any(|entry| reply::array(entry).is_some());
            // synod lists subcommands only in its help, which every command that has some offers.
            if is_known && subcommand != "help" {
                let help = target.ask(&format!("{name} HELP")).await?.unwrap_or_default();
                is_known = reply::elements(&help)
                    .any(|line| text(line).to_lowercase().split(' ').next() == Some(subcommand));
            }
            if !is_known && is_listed(AMBIGUOUS, command) {
                self.not_checked(&format!(
                    "whether clients need {}, which the target refuses, because a move sends it too",
                    listing(&[command])
                ));
            } else if !is_known {
                lacking.push(command);
            } else if is_listed("exec eval evalsha", command)
                || (reply::elements(&found).any(has_several_keys) && !is_listed(SPLIT, command))
            {
                atomic.push(command);
            }
        }

        let (administration, needed): (Vec<_>, Vec<_>) =
            lacking.into_iter().partition(|command| is_listed(ADMINISTRATION, command));
        if !needed.is_empty() {
            self.gap(
                Gap::Commands,
                &format!("the target refuses {}, which the source has served", listing(&needed)),
                "Change the clients that send these, or keep their keys on the source",
            );
        }
        if !administration.is_empty() {
            self.gap(
                Gap::AdminCommands,
                &format!(
                    "the target refuses {}, which tools or replicas have sent",
                    listing(&administration)
                ),
                "Replace these tools; `synod backup` saves the keys",
            );
        }
        if self.total("number_of_libraries") > 0 {
            self.gap(
                Gap::Functions,
                "the source has functions, and FCALL fails on the target",
                "Rewrite them as scripts for EVAL",
            );
        }
        if self.total("number_of_cached_scripts") > 0 {
            self.gap(
                Gap::Scripts,
                "loaded scripts are not copied, so EVALSHA first gets NOSCRIPT",
                "Load them again; most libraries do",
            );
        }
        self.check_sharding(&atomic);
        Ok(())
    }

    /// `atomic` has the served commands that need all their keys in one place.
    fn check_sharding(&self, atomic: &[&String]) {
        let is_cluster = self.sources[0].is_cluster;
        if is_cluster && !self.is_target_sharded {
            self.gap(
                Gap::Cluster,
                "clients of Redis Cluster cannot connect to durable Redis",
                "Configure them for one server or for Sentinel, or use `synod cache import --sharded`",
            );
        } else if !is_cluster && self.is_target_sharded && !atomic.is_empty() {
            self.gap(
                Gap::Slots,
                &format!(
                    "the source has served {}, which fail with keys in several slots",
                    listing(atomic)
                ),
                "Give such keys one hash tag, or use `synod redis import`",
            );
        }
    }

    async fn check_settings(&self) -> Result<()> {
        let (source, target) = (&self.sources[0], self.target);
        let name = "notify-keyspace-events";
        match (setting(source, name).await?, setting(target, name).await?) {
            (None, _) => self.not_checked("keyspace events, because the source refuses CONFIG GET"),
            // Without one of these two classes, no event is published.
            (Some(wanted), _) if !wanted.contains(['K', 'E']) => {}
            (Some(wanted), offered) => {
                let offered = offered.unwrap_or_default().replace('A', ALL_EVENTS);
                if !wanted.replace('A', ALL_EVENTS).chars().all(|class| offered.contains(class)) {
                    self.gap(
                        Gap::KeyspaceEvents,
                        "subscribers miss keyspace events on the target",
                        &format!("Run `CONFIG SET {name} {wanted}` there"),
                    );
                }
            }
        }

        match (eviction(source), eviction(target)) {
            _ if source.info.field("maxmemory_policy").is_none() => {
                self.not_checked("eviction, because the source hides its maxmemory-policy");
            }
            (Some(policy), None) => self.gap(
                Gap::Eviction,
                &format!("the source evicts keys (maxmemory-policy {policy}), and the target does not, so it can fill up and refuse writes"),
                "Give the keys lifetimes, or use a target that evicts, such as the sharded cache",
            ),
            // A user who chooses the sharded cache has asked for eviction.
            (None, Some(policy)) if !self.is_target_sharded => self.gap(
                Gap::Eviction,
                &format!("the target evicts keys (maxmemory-policy {policy}), so it can drop jobs and locks"),
                "Set the policy noeviction there",
            ),
            _ => {}
        }
        if source.info.number("aof_enabled") > target.info.number("aof_enabled") {
            self.gap(
                Gap::Persistence,
                "the source logs each write, and the target does not, so a crash loses more",
                "Set `appendonly yes` on a Redis target; in synod, use `synod redis`",
            );
        }

        let clients = source.info.number("connected_clients");
        let max_clients = target.info.number("maxclients");
        if (1..clients).contains(&max_clients) {
            self.gap(
                Gap::Connections,
                &format!("the source has {clients} clients, and the target takes {max_clients}"),
                "Raise its max_connections or maxclients",
            );
        }
        Ok(())
    }

    async fn check_logins(&self) -> Result<()> {
        let (source, target) = (&self.sources[0], self.target);
        if source.needs_login().await? && !target.needs_login().await? {
            let remedy = match target.is_synod() {
                true => "Set password_file in the nodes' files, or use a secure cluster",
                false => "Set requirepass there",
            };
            self.gap(
                Gap::Password,
                "the source needs a login and the target does not, so every caller that it admits could read the keys",
                remedy,
            );
        }
        if source.has_tls() && !target.has_tls() {
            self.gap(
                Gap::Tls,
                "the source has TLS and the target does not, so keys would travel unencrypted",
                "Give the target TLS",
            );
        }

        let users = match source.is_synod() {
            true => source.has_tls().then(|| "of a secure cluster".into()),
            false => {
                let reply = Link::new(source, 0).ask("ACL USERS").await?;
                if reply.is_none() {
                    self.not_checked("users, because the source refuses ACL USERS");
                }
                let named = reply
                    .iter()
                    .flat_map(|reply| strings(reply))
                    .filter(|name| *name != b"default");
                let names = Vec::from_iter(named.map(|name| name.escape_ascii().to_string()));
                (!names.is_empty()).then(|| names.join(", "))
            }
        };
        if let Some(users) = users {
            let remedy =
                if target.is_synod() { "`synod users` on a secure cluster" } else { "ACL SETUSER" };
            self.gap(
                Gap::Users,
                &format!("the users {users} are not copied, so their logins fail"),
                &format!("Create them with {remedy}, and accept this gap"),
            );
        }
        Ok(())
    }

    fn check_databases(&self) {
        let beyond = self.filled_databases().find(|database| *database >= self.target_databases);
        if let Some(database) = beyond {
            self.gap(
                Gap::Databases,
                &format!(
                    "the source has keys in database {database}, and the target's last is {}, so these would be left out",
                    self.target_databases - 1
                ),
                "Move them to a lower database, or name one database in the URL",
            );
        }

        // Redis and Valkey have different names for this figure.
        let mut hashes = 0;
        for source in self.sources {
            for database in source.info.databases().filter(|database| self.covers(*database)) {
                let figure = |name| source.info.figure(&format!("db{database}"), name);
                hashes += figure("subexpiry") + figure("keys_with_volatile_items");
            }
        }
        if hashes > 0 {
            self.gap(
                Gap::FieldLifetimes,
                &format!("the source counts {} with expiring fields, which would stay forever on the target", counted(hashes, "key")),
                "Store such fields as keys of their own",
            );
        }
    }

    /// Names the keys that would be left out. Returns the number and size of the source's keys.
    fn sum_up_survey(&self) -> (u64, u64) {
        let survey = lock(&self.survey);
        for (&gap, (count, example)) in &survey.unfit {
            let remedy = match gap {
                Gap::KeyTypes => "Store their data in the basic types, or keep them on the source",
                _ => "Split them into strings or elements of at most 64 MiB",
            };
            self.gap(
                gap,
                &format!("{} would be left out, such as {example}", counted(count, "key")),
                remedy,
            );
        }

        let mut bytes = survey.bytes;
        if survey.has_hidden_sizes {
            self.not_checked("the sizes of keys, because the source refuses MEMORY USAGE");
            bytes = self.total("used_memory");
        }
        (survey.keys, bytes)
    }

    async fn check_sizes(&self) -> Result<()> {
        let (keys, bytes) = self.sum_up_survey();
        let max_bytes = self.target.info.number("maxmemory");
        let mut used_bytes = self.target.info.number("used_memory");
        // The keys of a rehearsal make room when they are replaced. Measuring them takes a pass.
        if self.options.replaces()
            && !self.is_target_sharded
            && (1..bytes + used_bytes).contains(&max_bytes)
        {
            used_bytes = used_bytes.saturating_sub(self.freed_bytes().await?);
        }
        let room_bytes = max_bytes.saturating_sub(used_bytes);
        match max_bytes {
            _ if self.is_target_sharded => self.not_checked("the memory of the shards; `synod cache status` shows it"),
            0 => self.not_checked("the target's memory, because it reports no maxmemory"),
            max_bytes if bytes + used_bytes > max_bytes => self.gap(
                Gap::Memory,
                &format!(
                    "the keys take {} in the source, and the target has room for {}, so it may refuse writes",
                    size::format(bytes),
                    size::format(room_bytes)
                ),
                "Raise its maxmemory, or the service's share of memory and disk",
            ),
            _ => {}
        }
        lock(&self.findings).fact(format_args!(
            "the source has {} in {}",
            counted(keys, "key"),
            size::format(bytes)
        ));
        Ok(())
    }
}
