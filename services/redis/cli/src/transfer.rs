//! `import` and `export`: check, copy and compare, between synod and a running Redis or Valkey.
//!
//! Both sides speak the same protocol, so both directions run the same code. Start at `Move::run`.
//!
//! | file | contents |
//! |---|---|
//! | `args.rs`, `report.rs` | the command line, and the output |
//! | `server.rs`, `link.rs` | the two sides, and connections to them |
//! | `check.rs`, `survey.rs` | the gaps; the types and sizes of keys |
//! | `passes.rs`, `extra.rs` | the walks over all keys; the keys that only the target has |
//! | `batch.rs`, `pieces.rs` | small keys with `MGET` and `DUMP`; any key with ordinary commands |
//! | `lifetime.rs`, `groups.rs` | expiry, and the consumer groups of streams |

mod args;
mod batch;
mod check;
mod extra;
mod groups;
mod lifetime;
mod link;
mod passes;
mod pieces;
mod report;
mod server;
mod survey;

use std::slice;
use std::sync::Mutex;

use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::moving::{Findings, MoveArgs};
use synod_cli::output::{counted, print_json};
use synod_io::sync::lock;
use synod_redis_client::{Client, reply};

use self::args::Address;
pub(crate) use self::args::{ExportArgs, ImportArgs};
use self::extra::Extra;
use self::lifetime::Lifetime;
use self::link::{Error, Link};
use self::report::{Finding, Gap, Report};
use self::server::{Route, Server};
use self::survey::Survey;
use crate::read_failure;

/// The number of databases of the durable mode, and Redis's default.
const DATABASES: u64 = 16;

enum Copied {
    Bytes(usize),
    /// The key no longer exists, or is left out with the user's consent.
    Gone,
}

enum KeyMatch {
    Equal,
    /// The key has expired, or the source no longer has it.
    Gone,
    LeftOut(String),
    Different(&'static str),
}

impl KeyMatch {
    const ABSENT: &str = "only in the source";
    const VALUE: &str = "the values differ";

    /// The verdict from the difference of two values, and their lifetimes.
    fn of(difference: Option<&'static str>, original: Lifetime, copy: Lifetime) -> Self {
        match difference {
            Some(Self::ABSENT) if original.is_over() => Self::Gone,
            Some(why) => Self::Different(why),
            None if original.matches(copy) => Self::Equal,
            None => Self::Different("the lifetimes differ"),
        }
    }
}

struct Move<'a> {
    /// A single server, or the primaries of a Redis Cluster.
    sources: &'a [Server<'a>],
    target: &'a Server<'a>,
    options: &'a MoveArgs,
    /// The only database that moves, if the URL names one.
    database: Option<u64>,
    target_databases: u64,
    is_target_sharded: bool,
    survey: Mutex<Survey>,
    findings: Mutex<Findings<'a>>,
    report: Mutex<Report>,
    /// Held while a key is read in pieces, which also bounds the memory.
    pieces: tokio::sync::Mutex<()>,
}

fn unchanged(exit: Exit, why: impl std::fmt::Display) -> Failure {
    Failure::new(exit, format!("{why}; nothing was changed"))
}

/// Converts an error from before the first write.
impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        match error {
            Error::Denied(why) => unchanged(Exit::NotDone, why),
            Error::Refused(why) | Error::Failed(why) => unchanged(Exit::Unreachable, why),
        }
    }
}

pub(crate) async fn import(cache: &Client, args: &ImportArgs, json: bool) -> Result<Exit> {
    let options = &args.options;
    Gap::validate(options)?;
    let address = args.address().map_err(|why| unchanged(Exit::Usage, why))?;
    let sources =
        Server::open("source", &address.server, Route::Url(&address)).await?.primaries().await?;
    let nodes = own_nodes("target", cache).await?;
    refuse_itself(&sources[0], &nodes).await?;

    let plan = Move {
        target_databases: if cache.is_durable() { DATABASES } else { 1 },
        is_target_sharded: !cache.is_durable(),
        ..Move::new(&sources, &nodes[0], &address, options, json)
    };
    plan.finish(&sources, json).await
}

pub(crate) async fn export(cache: &Client, args: &ExportArgs, json: bool) -> Result<Exit> {
    let options = &args.options;
    Gap::validate(options)?;
    let address = args.address().map_err(|why| unchanged(Exit::Usage, why))?;
    let target = Server::open("target", &address.server, Route::Url(&address)).await?;
    let flaw = if target.is_cluster {
        Some(
            "belongs to a Redis Cluster: export to a single server, and use `redis-cli --cluster import`",
        )
    } else if target.version < (6, 2) {
        Some("is older than Redis 6.2, or hides its version")
    } else if target.info.number("slave_read_only") > 0 && !options.compare {
        Some("is a replica: name its primary")
    } else {
        None
    };
    if let Some(flaw) = flaw {
        return Err(unchanged(Exit::NotDone, format!("{target} {flaw}")));
    }
    let nodes = own_nodes("source", cache).await?;
    refuse_itself(&target, &nodes).await?;

    let databases = check::setting(&target, "databases").await?;
    let plan = Move {
        target_databases: databases
            .and_then(|count| count.parse().ok())
            .unwrap_or(DATABASES)
            .max(1),
        ..Move::new(&nodes[..1], &target, &address, options, json)
    };
    plan.finish(&nodes, json).await
}

/// The nodes of this cluster that answer. The first is the one to use.
async fn own_nodes<'a>(role: &'static str, cache: &'a Client) -> Result<Vec<Server<'a>>> {
    // This call waits until a node serves, and explains why none does.
    let serving = cache.address().await.map_err(read_failure)?;
    let mut addresses: Vec<_> = if cache.is_durable() {
        // The leader comes first, because any other node would only pass the commands on.
        let mut nodes = Vec::from_iter(cache.durable_nodes().await.into_iter().flatten());
        nodes.sort_by_key(|node| node.leader != Some(node.id));
        nodes.into_iter().filter(|node| node.ready).filter_map(|node| node.address).collect()
    } else {
        let hosts = cache.status().await.map_err(read_failure)?.hosts;
        hosts.into_iter().filter(|host| host.up).map(|host| host.plain).collect()
    };
    addresses.extend((!addresses.contains(&serving)).then_some(serving));

    let mut nodes = Vec::new();
    let mut failure = None;
    for address in addresses {
        match Server::open(role, &address, Route::Cluster(cache)).await {
            Ok(node) => nodes.push(node),
            Err(error) => failure = Some(error),
        }
    }
    failure.filter(|_| nodes.is_empty()).map_or(Ok(nodes), |error| Err(error.into()))
}

/// Fails if the URL leads to this cluster. A large key would be deleted before it is read.
async fn refuse_itself(other: &Server<'_>, nodes: &[Server<'_>]) -> Result<()> {
    if !other.is_synod() {
        return Ok(());
    }
    // The URL may name a node that is not in the list. Every node counts all subscribers.
    let channel = format!("synod-move-{}-{}", std::process::id(), server::now_ms());
    let mut subscriber = Link::new(&nodes[0], 0);
    subscriber.call(&[b"SUBSCRIBE", channel.as_bytes()]).await?;
    let counts = Link::new(other, 0).call(&[b"PUBSUB", b"NUMSUB", channel.as_bytes()]).await?;
    if reply::elements(&counts).any(|count| reply::integer(count) > Some(0))
        || nodes.iter().any(|node| node.info.field("run_id") == other.info.field("run_id"))
    {
        return Err(unchanged(Exit::Usage, "the source and the target are the same"));
    }
    Ok(())
}

impl<'a> Move<'a> {
    fn new(
        sources: &'a [Server<'a>],
        target: &'a Server<'a>,
        address: &Address,
        options: &'a MoveArgs,
        json: bool,
    ) -> Self {
        Self {
            sources,
            target,
            options,
            database: address.database,
            target_databases: DATABASES,
            is_target_sharded: false,
            survey: Mutex::default(),
            findings: Mutex::new(Findings::new(options, json)),
            report: Mutex::new(Report::new(json)),
            pieces: tokio::sync::Mutex::default(),
        }
    }

    fn accepts(&self, gap: Gap) -> bool {
        self.options.accepts(&gap.to_string())
    }

    /// Whether fields of hashes may expire in the source, and the user accepts that their copies stay.
    fn may_lose_fields(&self, source: &Server<'_>) -> bool {
        source.has_field_lifetimes() && self.accepts(Gap::FieldLifetimes)
    }

    /// Whether the keys of this database move.
    fn covers(&self, database: u64) -> bool {
        database < self.target_databases && self.database.is_none_or(|only| only == database)
    }

    /// The databases of the source that have keys, and that the user wants to move.
    fn filled_databases(&self) -> impl Iterator<Item = u64> {
        let filled = self.sources.iter().flat_map(|source| source.filled.iter().copied());
        filled.filter(|database| self.database.is_none_or(|only| only == *database))
    }

    /// Runs the move, and prints its JSON unless it has failed before finding anything.
    async fn finish(&self, nodes: &[Server<'_>], json: bool) -> Result<Exit> {
        let verdict = self.run(nodes).await?;
        if json {
            print_json(&lock(&self.report).as_json(&lock(&self.findings)));
        }
        verdict
    }

    /// Runs the steps that the options select. The inner result is the verdict on what they found.
    async fn run(&self, nodes: &[Server<'_>]) -> Result<Result<Exit>> {
        if self.options.compare {
            // The target's key may be large where the source's is small.
            self.measure("compare", self.sources).await?;
            self.measure("compare", slice::from_ref(self.target)).await?;
            self.compare().await?;
            return Ok(self.judge());
        }

        let mut occupied = Vec::from_iter(self.target.filled.iter().copied());
        occupied.retain(|database| self.filled_databases().any(|filled| filled == *database));
        if let Some(database) = occupied.first().copied().filter(|_| !self.options.replaces()) {
            lock(&self.report).needs_replace = occupied;
            let why = format!(
                "database {database} of the target has keys. Use --replace to copy into it, or --delete-extra after a rehearsal"
            );
            if !self.options.check {
                return Err(unchanged(Exit::NotDone, why));
            }
            lock(&self.findings).fact(why);
        }
        self.check(nodes).await?;
        let decision = lock(&self.findings).decide();
        if let Some(verdict) = decision.transpose() {
            return Ok(verdict);
        }

        self.copy_and_compare().await.map_err(|error| {
            let why = error.message();
            Failure::new(
                Exit::Unknown,
                format!("{why}; some keys may have been copied. Run it again with --replace"),
            )
        })?;
        Ok(self.judge())
    }

    async fn copy_and_compare(&self) -> link::Result<()> {
        // Deleting comes first, because it makes room.
        if self.options.delete_extra {
            self.find_extra("copy", Extra::Delete).await?;
        }
        self.copy().await?;
        lock(&self.report).sum_up_copy();
        self.compare().await?;

        // The comparison cannot see a write to a key that it has passed.
        for source in self.sources {
            match source.fresh_info().await?.may_have_changed(&source.info) {
                Some(has_changed) => lock(&self.report).has_source_changed |= has_changed,
                None => lock(&self.findings).not_checked("writes to keys after their comparison, because the source does not count writes"),
            }
        }
        Ok(())
    }

    /// Sums up the comparison. Fails if the exit code cannot be 0.
    fn judge(&self) -> Result<Exit> {
        let report = lock(&self.report);
        report.sum_up_comparison();
        let [refused, different, extra] = [Finding::Refused, Finding::Different, Finding::Extra]
            .map(|finding| report.count(finding));
        if extra > 0 {
            report.line("compare: extra keys may be finished jobs or ended sessions. --delete-extra deletes them");
        }
        if report.has_source_changed {
            report.line("compare: the source was written meanwhile");
        }

        let repeat = "Stop the writers on both sides, and copy again with --delete-extra";
        let beyond = self
            .filled_databases()
            .find(|database| !self.covers(*database) && !self.accepts(Gap::Databases));
        let why = if refused > 0 {
            format!("{} could not be copied", counted(refused, "key"))
        } else if let Some(database) = beyond {
            format!("the source has keys in database {database}, which the target lacks")
        } else if self.options.live {
            return Ok(Exit::Done);
        } else if report.has_source_changed {
            format!(
                "the source, in some database, was written during the move, so the copy may lack changes. {repeat}; or accept this with --live"
            )
        } else if different > 0
            || (extra > 0 && (self.options.compare || self.options.delete_extra))
        {
            // After --replace, extra keys are no failure: that flag also merges several sources.
            format!("the two sides differ in {}. {repeat}", counted(different + extra, "key"))
        } else {
            return Ok(Exit::Done);
        };
        Err(Failure::new(Exit::No, why))
    }
}
