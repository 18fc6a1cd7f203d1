//! The scripts that a host knows, and the commands `SCRIPT` and `FUNCTION`.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use mlua::{Lua, LuaOptions, StdLib};
use synod_error::{Context, ErrorMessage};
use synod_redis_keyspace::Reply;
use synod_redis_keyspace::command::{Command, Id};

use crate::source::{Sha, compile_script, parse_sha, sha1_hex};

const MAX_SCRIPTS: usize = 10_000;
const MAX_BYTES: usize = 32 << 20;

pub(crate) const NO_SCRIPT: &str = "NOSCRIPT No matching script.";

/// The order of eviction: scripts of `EVAL` before those of `SCRIPT LOAD`, then by last use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    is_loaded: bool,
    last_use: u64,
}

#[derive(Debug, Default)]
struct Sources {
    by_sha: HashMap<Sha, (Arc<[u8]>, Rank)>,
    by_rank: BTreeMap<Rank, Sha>,
    uses: u64,
    bytes: usize,
}

impl Sources {
    /// Records a use of a script, and returns its source.
    fn touch(&mut self, sha: &Sha, is_loaded: bool) -> Option<Arc<[u8]>> {
        let (source, rank) = self.by_sha.get_mut(sha)?;
        self.by_rank.remove(rank);
        self.uses += 1;
        *rank = Rank { is_loaded: is_loaded || rank.is_loaded, last_use: self.uses };
        self.by_rank.insert(*rank, *sha);
        Some(Arc::clone(source))
    }

    fn add(&mut self, sha: Sha, source: &[u8], is_loaded: bool) {
        if self.touch(&sha, is_loaded).is_some() {
            return;
        }
        while (self.by_sha.len() >= MAX_SCRIPTS || self.bytes + source.len() > MAX_BYTES)
            && let Some((_, evicted)) = self.by_rank.pop_first()
        {
            self.bytes -= self.by_sha.remove(&evicted).map_or(0, |(source, _)| source.len());
        }
        self.uses += 1;
        let rank = Rank { is_loaded, last_use: self.uses };
        self.bytes += source.len();
        self.by_sha.insert(sha, (source.into(), rank));
        self.by_rank.insert(rank, sha);
    }
}

/// The sources of up to 10,000 scripts and 32 MiB. Clones share their contents.
#[derive(Clone, Debug, Default)]
pub struct ScriptCache(Arc<Mutex<Sources>>);

impl ScriptCache {
    fn lock(&self) -> MutexGuard<'_, Sources> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn len(&self) -> usize {
        self.lock().by_sha.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub fn bytes(&self) -> usize {
        self.lock().bytes
    }

    /// The script with the digest `sha`, in any case.
    pub fn source(&self, sha: &[u8]) -> Option<Arc<[u8]>> {
        self.lock().touch(&parse_sha(sha)?, false)
    }

    /// Remembers a script that runs on another host. A script that does not compile is left out.
    pub fn insert(&self, source: &[u8]) {
        let _ = self.check_and_add(source, false);
    }

    /// Remembers a script that has compiled on another node.
    pub fn adopt(&self, source: &[u8]) {
        self.lock().add(sha1_hex(source), source, true);
    }

    /// Like [`adopt`](Self::adopt), for a script of `EVAL`. These are forgotten before loaded ones.
    pub fn adopt_evaluated(&self, source: &[u8]) {
        self.add(sha1_hex(source), source);
    }

    /// Takes the scripts of `other`, and forgets its own.
    pub fn replace(&self, other: &Self) {
        let sources = std::mem::take(&mut *other.lock());
        *self.lock() = sources;
    }

    /// The number of scripts that only `EVAL` has added. They are the first of the [sources](Self::sources).
    pub fn evaluated(&self) -> usize {
        self.lock().by_rank.keys().take_while(|rank| !rank.is_loaded).count()
    }

    pub fn contains(&self, source: &[u8]) -> bool {
        self.lock().by_sha.contains_key(&sha1_hex(source))
    }

    /// All scripts, the first to be forgotten first.
    pub fn sources(&self) -> Vec<Arc<[u8]>> {
        let sources = self.lock();
        sources.by_rank.values().map(|sha| sources.by_sha[sha].0.clone()).collect()
    }

    pub fn clear(&self) {
        *self.lock() = Sources::default();
    }

    /// Remembers a script that has compiled.
    pub(crate) fn add(&self, sha: Sha, source: &[u8]) {
        self.lock().add(sha, source, false);
    }

    fn check_and_add(&self, source: &[u8], is_loaded: bool) -> Result<Sha, ErrorMessage> {
        let sha = sha1_hex(source);
        if self.lock().touch(&sha, is_loaded).is_none() {
            let lua = Lua::new_with(StdLib::NONE, LuaOptions::new());
            let lua = lua.context("ERR Lua could not start")?;
            compile_script(&lua, source, &lua.globals())?;
            self.lock().add(sha, source, is_loaded);
        }
        Ok(sha)
    }

    /// Runs `SCRIPT` or `FUNCTION`. The cache has no functions, so there are none to flush.
    pub fn execute(&self, command: &Command, args: &[&[u8]], reply: &mut Reply<'_>) {
        let [_, subcommand, rest @ ..] = args else { return reply.wrong_arity(command.name) };
        let subcommand = String::from_utf8_lossy(&subcommand[..subcommand.len().min(16)]);
        match (command.id, subcommand.to_ascii_lowercase().as_str(), rest) {
            (_, "flush", [] | [_]) if rest.iter().all(|mode| is_flush_mode(mode)) => {
                if command.id == Id::Script {
                    self.clear();
                }
                reply.ok();
            }
            (_, "flush", _) => {
                let name = command.name.to_uppercase();
                reply.error(&format!("ERR {name} FLUSH only support SYNC|ASYNC option"));
            }
            (Id::Script, "load", [source]) => match self.check_and_add(source, true) {
                Ok(sha) => reply.bulk(&sha),
                Err(error) => reply.error(&error.to_string()),
            },
            (Id::Script, "exists", [_, ..]) => {
                reply.array(rest.len());
                for sha in rest {
                    reply.integer(self.source(sha).is_some().into());
                }
            }
            (Id::Script, "show", [sha]) => match self.source(sha) {
                Some(source) => reply.bulk(&source),
                None => reply.error(NO_SCRIPT),
            },
            // Scripts end at their time limit, and no command runs beside one.
            (Id::Script, "kill", []) => reply.error("NOTBUSY No scripts in execution right now."),
            (Id::Script, name @ ("load" | "exists" | "show" | "kill"), _) => {
                reply.wrong_arity(&format!("script|{name}"));
            }
            (Id::Script, "help", []) => {
                reply.help(
                    "SCRIPT",
                    &["LOAD <script>", "EXISTS <sha1> ...", "SHOW <sha1>", "FLUSH", "KILL"],
                );
            }
            (Id::Function, _, _) => {
                reply.error("ERR synod has no functions: use EVAL or SCRIPT LOAD");
            }
            _ => reply.unknown_subcommand(args),
        }
    }
}

fn is_flush_mode(mode: &[u8]) -> bool {
    mode.eq_ignore_ascii_case(b"sync") || mode.eq_ignore_ascii_case(b"async")
}
