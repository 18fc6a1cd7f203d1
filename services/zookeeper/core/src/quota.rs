//! Quotas. Clients store the limits of `/a` in `/zookeeper/quota/a/zookeeper_limits`, and the server
//! keeps its usage in `zookeeper_stats` beside that.

use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use crate::path::{QUOTAS, upwards};
use crate::{Error, Tree};

const LIMITS: &str = "/zookeeper_limits";
const USAGE: &str = "/zookeeper_stats";

/// A number of nodes, and the bytes of their data.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Usage {
    pub(crate) count: i64,
    pub(crate) bytes: i64,
}

/// The path whose limits the node at `path` holds, if it holds any.
pub(crate) fn limited_by(path: &str) -> Option<&str> {
    path.strip_prefix(QUOTAS)?.strip_suffix(LIMITS).filter(|limited| limited.starts_with('/'))
}

impl Tree {
    /// Reads two fields from a text such as `count=5,bytes=-1=;countHardLimit=9`. A missing one is -1.
    fn quota_fields(&self, limited: &str, file: &str, [count, bytes]: [&str; 2]) -> Usage {
        let node = self.get(&format!("{QUOTAS}{limited}{file}"));
        let text = node.and_then(|node| str::from_utf8(node.bytes()).ok()).unwrap_or_default();
        let field = |name: &str| {
            let mut pairs = text.split([',', ';']).filter_map(|pair| pair.split_once('='));
            let (_, value) = pairs.find(|(key, _)| *key == name)?;
            value.trim_end_matches('=').parse().ok()
        };
        Usage { count: field(count).unwrap_or(-1), bytes: field(bytes).unwrap_or(-1) }
    }

    fn usage(&self, limited: &str) -> Usage {
        self.quota_fields(limited, USAGE, ["count", "bytes"])
    }

    fn hard_limits(&self, limited: &str) -> Usage {
        self.quota_fields(limited, LIMITS, ["countHardLimit", "byteHardLimit"])
    }

    /// The usage changes neither the version of its node, nor does it fire watches.
    fn set_usage(&mut self, limited: &str, Usage { count, bytes }: Usage) {
        let data = format!("count={count},bytes={bytes}").into_bytes();
        self.update(&format!("{QUOTAS}{limited}{USAGE}"), |node| node.data = Some(data.into()));
    }

    /// The nearest path at or above `path` that has a quota.
    fn quota_above<'a>(&self, path: &'a str) -> Option<&'a str> {
        if self.quotas.is_empty() {
            return None;
        }
        upwards(path).find(|above| self.quotas.contains(*above))
    }

    /// Refuses a change at `path` that would leave the usage above a hard limit.
    pub(crate) fn check_quota(&self, path: &str, change: Usage) -> Result<(), Error> {
        let Some(limited) = self.quota_above(path) else { return Ok(()) };
        let (usage, limits) = (self.usage(limited), self.hard_limits(limited));
        let exceeds = |used: i64, change: i64, limit: i64| {
            change != 0 && limit > -1 && used.saturating_add(change) > limit
        };
        let is_exceeded = exceeds(usage.count, change.count, limits.count)
            || exceeds(usage.bytes, change.bytes, limits.bytes);
        if is_exceeded { Err(Error::QuotaExceeded) } else { Ok(()) }
    }

    /// Records a change at `path` in the usage of its quota.
    pub(crate) fn count_in_quota(&mut self, path: &str, change: Usage) {
        // A client creates the node for the usage after that for the limits.
        let counted = path.strip_prefix(QUOTAS).and_then(|rest| rest.strip_suffix(USAGE));
        if let Some(limited) = counted.filter(|_| change.count == 1) {
            self.recount(limited);
        }
        if let Some(limited) = self.quota_above(path) {
            let Usage { count, bytes } = self.usage(limited);
            let count = count.saturating_add(change.count);
            self.set_usage(limited, Usage { count, bytes: bytes.saturating_add(change.bytes) });
        }
    }

    fn recount(&mut self, limited: &str) {
        let mut usage = Usage { count: 0, bytes: 0 };
        for node in self.get(limited).into_iter().chain(self.descendants(limited)) {
            usage.count += 1;
            usage.bytes += node.bytes().len() as i64;
        }
        self.set_usage(limited, usage);
    }

    /// Computes the usage of every quota again, for a tree that was built from files.
    pub fn recount_quotas(&mut self) {
        for limited in &self.quotas.clone() {
            self.recount(limited);
        }
    }

    /// The paths whose usage is above a soft or a hard limit.
    pub fn exceeded_quotas(&self) -> Vec<String> {
        let is_exceeded = |limited: &&Arc<str>| {
            let usage = self.usage(limited);
            let soft = self.quota_fields(limited, LIMITS, ["count", "bytes"]);
            [soft, self.hard_limits(limited)].iter().any(|limits| {
                (0..usage.count).contains(&limits.count) || (0..usage.bytes).contains(&limits.bytes)
            })
        };
        self.quotas.iter().filter(is_exceeded).map(|limited| String::from(&**limited)).collect()
    }
}
