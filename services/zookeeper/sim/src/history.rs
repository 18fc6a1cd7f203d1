//! The model of ZooKeeper's guarantees.
//!
//! Reads are not linearizable, so a general checker does not apply. None is needed: every answer has a
//! zxid, which claims a place in the order of all writes. The model checks each claim against the
//! others, against each session's order, and against real time.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use synod_check::Operation;
use synod_engine::Violation;
use synod_sim::Rng;
use synod_zookeeper_core::{Create, Error, Event, Request, Response};

/// A request. The nodes `ROOT/KEY` exist with the value 0, and so does `ROOT/owners`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Call {
    /// Writes a value that no other call writes.
    Set {
        /// The node's name.
        key: u64,
        value: u64,
    },
    /// Reads the node with this name, and watches it.
    Get(u64),
    /// Brings the session's server up to date.
    Sync,
    /// Creates an ephemeral child of `owners`, named after the session.
    Claim,
    /// Lists these children.
    Owners,
    Close,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Answer {
    /// The session of the call.
    pub session: i64,
    /// The zxid in the answer's header. 0 if the answer shows nothing of the tree.
    pub zxid: i64,
    /// The keys whose events have arrived since the session's previous answer.
    pub events: Vec<u64>,
    pub reply: Reply,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Reply {
    /// The node that was read or written.
    Version(Version),
    /// The sessions that have an ephemeral node.
    Owners(Vec<i64>),
    /// The call has succeeded.
    Done,
    /// The call was refused for lack of disk space or memory.
    Refused,
    /// The call was not sent, because a server has reported that the session has expired.
    Expired,
    /// An answer that no correct server gives.
    Unexpected(String),
}

/// A state of a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
pub struct Version {
    number: i32,
    mzxid: i64,
    value: u64,
}

impl Call {
    /// A random call on one of `keys` nodes. A write has this value.
    pub fn draw(random: &mut Rng, keys: u64, value: u64) -> Self {
        let key = random.below(keys);
        match random.below(200) {
            0..60 => Self::Set { key, value },
            60..150 => Self::Get(key),
            150..165 => Self::Sync,
            165..180 => Self::Claim,
            180..199 => Self::Owners,
            _ => Self::Close,
        }
    }

    /// The path and the data of the request.
    pub fn operands(self, root: &str, session: i64) -> (String, [u8; 8]) {
        match self {
            Self::Set { key, value } => (format!("{root}/{key}"), value.to_be_bytes()),
            Self::Get(key) => (format!("{root}/{key}"), [0; 8]),
            Self::Claim => (format!("{root}/owners/{session}"), [0; 8]),
            Self::Sync | Self::Owners | Self::Close => (format!("{root}/owners"), [0; 8]),
        }
    }

    /// The request, given its [operands](Self::operands).
    pub fn with<'a>(self, path: &'a str, data: &'a [u8]) -> Request<'a> {
        match self {
            Self::Set { .. } => Request::SetData { path, data: Some(data), version: -1 },
            Self::Get(_) => Request::GetData { path, watch: true },
            Self::Sync => Request::Sync { path },
            Self::Claim => Request::create(path, data, Create::EPHEMERAL),
            Self::Owners => Request::GetChildren { path, watch: false, with_stat: false },
            Self::Close => Request::CloseSession,
        }
    }

    /// Converts a server's answer, and the events before it.
    pub fn answer(
        self,
        session: i64,
        zxid: i64,
        events: &[Event],
        result: Result<Response, Error>,
    ) -> Answer {
        let version = |stat: synod_zookeeper_core::Stat, value| {
            Reply::Version(Version { number: stat.version, mzxid: stat.mzxid, value })
        };
        let reply = match (self, result) {
            (Self::Set { value, .. }, Ok(Response::Stat(stat))) => version(stat, value),
            (Self::Get(_), Ok(Response::Data(Some(data), stat))) => {
                version(stat, data.try_into().map_or(u64::MAX, u64::from_be_bytes))
            }
            (Self::Owners, Ok(Response::Names(names, _))) => {
                Reply::Owners(names.iter().map(|name| name.parse().unwrap_or(0)).collect())
            }
            (Self::Sync | Self::Claim | Self::Close, Ok(_))
            | (Self::Claim, Err(Error::NodeExists)) => Reply::Done,
            (_, Err(Error::NotReadOnly | Error::QuotaExceeded)) => Reply::Refused,
            (_, result) => Reply::Unexpected(format!("{result:?}")),
        };
        let key = |event: &Event| event.path.rsplit('/').next()?.parse().ok();
        Answer { session, zxid, events: events.iter().filter_map(key).collect(), reply }
    }
}

/// An answered call.
struct Step<'a> {
    call: Call,
    invoked: u64,
    returned: u64,
    answer: &'a Answer,
}

/// The known states of each key, by their zxids.
type Versions = BTreeMap<(u64, i64), Version>;

fn require(
    holds: bool,
    invariant: &'static str,
    step: &Step<'_>,
    detail: impl FnOnce() -> String,
) -> Result<(), Violation> {
    if holds {
        return Ok(());
    }
    let Step { call, answer, returned, .. } = step;
    Err(Violation {
        invariant,
        detail: format!("{call:?} got {answer:?} at {returned}: {}", detail()),
    })
}

/// Checks a history. The calls of each client must be in the order in which it has sent them.
/// Errors: the first guarantee that is broken.
pub fn check(calls: &[Operation<Call, Answer>]) -> Result<(), Violation> {
    let answered = calls.iter().filter_map(|Operation { invoked, input, returned, .. }| {
        let returned = returned.as_ref()?;
        Some(Step {
            call: *input,
            invoked: *invoked,
            returned: returned.at,
            answer: &returned.output,
        })
    });
    let steps = Vec::from_iter(answered);
    let versions = collect_versions(calls, &steps)?;
    check_sessions(&steps, &versions)?;
    check_real_time(&steps)?;
    check_lost_writes(calls, &versions)?;
    check_owners(&steps)
}

/// All clients see one sequence of states for each key, in which every write occurs at most once.
fn collect_versions(
    calls: &[Operation<Call, Answer>],
    steps: &[Step<'_>],
) -> Result<Versions, Violation> {
    const INVARIANT: &str = "Writes Take Effect Once, In One Order";
    let is_refused = |call: &Operation<Call, Answer>| {
        call.returned
            .as_ref()
            .is_some_and(|end| matches!(end.output.reply, Reply::Refused | Reply::Expired))
    };
    let written = BTreeMap::from_iter(calls.iter().filter_map(|call| match call.input {
        Call::Set { key, value } if !is_refused(call) => Some(((key, value), call.invoked)),
        _ => None,
    }));

    let mut versions = Versions::new();
    let mut by_value = BTreeMap::new();
    for step in steps {
        let is_expected = !matches!(step.answer.reply, Reply::Unexpected(_));
        require(is_expected, "Valid Requests Succeed", step, String::new)?;
        let (Call::Set { key, .. } | Call::Get(key), Reply::Version(version)) =
            (step.call, &step.answer.reply)
        else {
            continue;
        };
        let was_sent =
            written.get(&(key, version.value)).is_some_and(|sent| *sent <= step.returned);
        require(was_sent || version.number == 0, INVARIANT, step, || {
            "nobody has written that".into()
        })?;
        for known in [
            *versions.entry((key, version.mzxid)).or_insert(*version),
            *by_value.entry((key, version.value)).or_insert(*version),
        ] {
            require(known == *version, INVARIANT, step, || format!("another call saw {known:?}"))?;
        }
    }
    for (((key, _), earlier), ((next_key, _), later)) in
        versions.iter().zip(versions.iter().skip(1))
    {
        if key == next_key && earlier.number >= later.number {
            return Err(Violation {
                invariant: INVARIANT,
                detail: format!("key {key}: {earlier:?}, {later:?}"),
            });
        }
    }
    Ok(versions)
}

/// A session never goes back in time, reads the latest state as of its zxid, and gets each event first.
fn check_sessions(steps: &[Step<'_>], versions: &Versions) -> Result<(), Violation> {
    let mut sessions = BTreeMap::<i64, (i64, BTreeMap<u64, i64>)>::new();
    for step in steps {
        let Answer { session, zxid, ref events, ref reply } = *step.answer;
        let (last_zxid, watches) = sessions.entry(session).or_default();
        watches.retain(|key, _| !events.contains(key));
        if zxid == 0 {
            continue;
        }

        let is_set = matches!(step.call, Call::Set { .. });
        let is_ordered = zxid >= *last_zxid + i64::from(is_set);
        require(is_ordered, "A Session Never Goes Back", step, || {
            format!("it had seen zxid {last_zxid}")
        })?;
        *last_zxid = zxid;

        let newer = |key, mzxid: i64| {
            let later = versions.range((key, mzxid + 1)..).next();
            later
                .filter(|((other, at), _)| *other == key && *at <= zxid)
                .map(|(_, version)| *version)
        };
        for (key, mzxid) in &*watches {
            let missed = newer(*key, *mzxid);
            let detail = || format!("no event has announced {missed:?} of key {key}");
            require(missed.is_none(), "An Event Precedes Its Data", step, detail)?;
        }
        if let (Call::Set { key, .. } | Call::Get(key), Reply::Version(version)) =
            (step.call, reply)
        {
            let missed = newer(key, version.mzxid);
            let is_latest = missed.is_none()
                && if is_set { version.mzxid == zxid } else { version.mzxid <= zxid };
            require(is_latest, "An Answer Shows The State At Its Zxid", step, || {
                format!("{missed:?} is newer")
            })?;
            if !is_set {
                watches.insert(key, version.mzxid);
            }
        }
    }
    Ok(())
}

/// A write or a `sync` follows everything that any client has seen before it was sent.
fn check_real_time(steps: &[Step<'_>]) -> Result<(), Violation> {
    let mut seen = Vec::from_iter(steps.iter().map(|step| (step.returned, step.answer.zxid)));
    seen.sort_unstable();
    for position in 1..seen.len() {
        seen[position].1 = seen[position].1.max(seen[position - 1].1);
    }
    for step in steps.iter().filter(|step| step.answer.zxid != 0) {
        let earlier = seen[..seen.partition_point(|(at, _)| *at < step.invoked)].last();
        let earlier = earlier.map_or(0, |(_, zxid)| *zxid);
        let is_ordered = match step.call {
            Call::Get(_) | Call::Owners => true,
            Call::Sync => step.answer.zxid >= earlier,
            Call::Set { .. } | Call::Claim | Call::Close => step.answer.zxid > earlier,
        };
        require(is_ordered, "Writes Are Linearizable", step, || {
            format!("a client had seen zxid {earlier}")
        })?;
    }
    Ok(())
}

/// A write whose answer was lost takes effect before the session's next answered call, or never.
fn check_lost_writes(
    calls: &[Operation<Call, Answer>],
    versions: &Versions,
) -> Result<(), Violation> {
    let places = BTreeMap::from_iter(
        versions.iter().map(|((key, mzxid), version)| ((*key, version.value), *mzxid)),
    );
    let mut clients = BTreeMap::<u64, (i64, Vec<i64>)>::new();
    for Operation { client, input, returned, .. } in calls {
        let (session, lost) = clients.entry(*client).or_default();
        match (input, returned.as_ref().map(|end| &end.output)) {
            (Call::Set { key, value }, None) => lost.extend(places.get(&(*key, *value))),
            (_, Some(answer)) if answer.zxid != 0 => {
                // The lost calls are this session's if the answer before them was too.
                let late =
                    lost.drain(..).find(|mzxid| *mzxid > answer.zxid && *session == answer.session);
                if let Some(mzxid) = late {
                    let detail =
                        format!("a write sent before {input:?} with {answer:?} has zxid {mzxid}");
                    return Err(Violation {
                        invariant: "A Session's Calls Keep Their Order",
                        detail,
                    });
                }
                *session = answer.session;
            }
            _ => {}
        }
    }
    Ok(())
}

/// An ephemeral node exists exactly from its creation to the end of its session.
fn check_owners(steps: &[Step<'_>]) -> Result<(), Violation> {
    // For each session: the zxids between which it certainly owned a node, and one after which it had ended.
    let mut owned = BTreeMap::<i64, (i64, i64)>::new();
    let mut ended = BTreeMap::<i64, i64>::new();
    let syncs =
        steps.iter().filter(|step| step.call == Call::Sync && step.answer.reply == Reply::Done);
    for Step { call, returned, answer, .. } in steps {
        let Answer { session, zxid, reply, .. } = answer;
        match (call, reply) {
            (Call::Close, Reply::Done) => drop(ended.insert(*session, *zxid)),
            (_, Reply::Expired) => {
                let later = syncs.clone().filter(|sync| sync.invoked > *returned);
                ended.extend(later.map(|sync| sync.answer.zxid).min().map(|zxid| (*session, zxid)));
            }
            (Call::Claim, Reply::Done) => owned.entry(*session).or_insert((*zxid, *zxid)).1 = *zxid,
            _ => owned
                .get_mut(session)
                .into_iter()
                .for_each(|(_, until)| *until = (*until).max(*zxid)),
        }
    }

    for step in steps {
        let (Reply::Owners(listed), zxid) = (&step.answer.reply, step.answer.zxid) else {
            continue;
        };
        let listed = BTreeSet::from_iter(listed);
        let ghost =
            listed.iter().find(|session| ended.get(session).is_some_and(|end| *end <= zxid));
        require(ghost.is_none(), EPHEMERALS_END, step, || format!("session {ghost:?} had ended"))?;
        let mut alive = owned.iter().filter(|(_, (from, until))| (*from..=*until).contains(&zxid));
        let missing = alive.find(|(session, _)| !listed.contains(session));
        require(missing.is_none(), "A Live Session Keeps Its Nodes", step, || {
            format!("{missing:?} is missing")
        })?;
    }
    Ok(())
}

/// The invariant that a leftover ephemeral node breaks.
pub const EPHEMERALS_END: &str = "An Ephemeral Node Ends With Its Session";
