//! Compares two sets of keys in one pass, with one page of each in memory.

use std::cmp::Ordering;
use std::collections::{BTreeMap, VecDeque};

use synod_cli::exit::Result;
use synod_cli::moving::{Comparison, Match, Progress};
use synod_client::mvcc::{KeyValue, LeaseId, NO_LEASE, Range};
use synod_client::{KvClient, Span};

use super::source::{Pages, Source};

/// The keys of one revision, in order.
pub(super) struct Scan<'a> {
    reader: Reader<'a>,
    page: VecDeque<KeyValue>,
}

enum Reader<'a> {
    Etcd(Pages<'a>),
    /// The range is `None` after the last page.
    Store(&'a KvClient, Option<Range>),
}

impl<'a> Scan<'a> {
    pub(super) fn of_etcd(source: &'a Source<'_>, revision: u64) -> Self {
        Self { reader: Reader::Etcd(source.pages(revision)), page: VecDeque::new() }
    }

    /// Revision 0 is the current one.
    pub(super) fn of_store(kv: &'a KvClient, revision: u64) -> Self {
        let all = Range { revision, ..Range::new(Span::all()) };
        Self { reader: Reader::Store(kv, Some(all)), page: VecDeque::new() }
    }

    async fn next(&mut self) -> Result<Option<KeyValue>> {
        if self.page.is_empty() {
            self.page = self.reader.next_page().await?.into();
        }
        Ok(self.page.pop_front())
    }
}

impl Reader<'_> {
    /// Returns no keys at the end.
    async fn next_page(&mut self) -> Result<Vec<KeyValue>> {
        match self {
            Self::Etcd(pages) => Ok(pages.next().await?.unwrap_or_default()),
            Self::Store(kv, next) => {
                let Some(range) = next.take() else { return Ok(Vec::new()) };
                let (page, current) = kv.page(range.clone()).await?;
                if let Some(last) = page.keys.last().filter(|_| page.more) {
                    let start = [&last.key()[..], &[0]].concat().into();
                    let revision = if range.revision == 0 { current } else { range.revision };
                    *next =
                        Some(Range { revision, ..Range::new(Span::Range { start, end: None }) });
                }
                Ok(page.keys)
            }
        }
    }
}

/// Compares the values, revisions, versions and leases of etcd's `original` keys with a `copy`.
/// The keys of that copy came from etcd if they are not newer than `copied_revision`.
pub(super) async fn run(
    source: &Source<'_>,
    mut original: Scan<'_>,
    mut copy: Scan<'_>,
    copied_revision: u64,
) -> Result<Comparison> {
    let mut comparison = Comparison::default();
    let mut progress = Progress::new("compare", "keys");
    let mut ended = BTreeMap::new();
    let (mut left, mut right) = (original.next().await?, copy.next().await?);
    loop {
        let (order, key) = match (&left, &right) {
            (Some(left), Some(right)) if left.key() <= right.key() => {
                (left.key().cmp(right.key()), left)
            }
            (Some(left), None) => (Ordering::Less, left),
            (_, Some(right)) => (Ordering::Greater, right),
            (None, None) => return Ok(comparison),
        };
        let verdict = match order {
            Ordering::Equal if left == right => Match::Equal,
            Ordering::Equal => Match::Different,
            Ordering::Less => Match::Missing,
            // Leases expire while their holders are stopped. The copy's leases begin later, so
            // etcd's end first. etcd does not know a lease of synod's own clients either.
            Ordering::Greater
                if key.mod_revision() <= copied_revision
                    && has_ended(source, key.lease(), &mut ended).await? =>
            {
                Match::Expired
            }
            Ordering::Greater => Match::Extra,
        };
        comparison.add(verdict, key.key());
        progress.advance(1);

        if order.is_le() {
            left = original.next().await?;
        }
        if order.is_ge() {
            right = copy.next().await?;
        }
    }
}

async fn has_ended(
    source: &Source<'_>,
    lease: LeaseId,
    known: &mut BTreeMap<LeaseId, bool>,
) -> Result<bool> {
    if lease != NO_LEASE && !known.contains_key(&lease) {
        known.insert(lease, !source.has_lease(lease).await?);
    }
    Ok(known.get(&lease) == Some(&true))
}
