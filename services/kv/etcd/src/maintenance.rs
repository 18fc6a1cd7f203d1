//! The Maintenance service.

use std::collections::BTreeSet;

use synod_consensus::MemberRole;
use synod_engine::NodeId;
use synod_kv_core::mvcc::{Alarm, Configure, Output, Read, Settings, Stats, Write};
use synod_kv_server::Consistency;
use synod_rights::{AUTH, CLUSTER, KV};
use synod_runtime::{Operation, Standing, Unfit};

use crate::call::{Api, Call};
use crate::messages::{
    AlarmAction, AlarmMember, AlarmRequest, AlarmResponse, AlarmType, DowngradeRequest,
    DowngradeResponse, HashKVRequest, HashKVResponse, HashRequest, HashResponse, MoveLeaderRequest,
    MoveLeaderResponse, StatusRequest, StatusResponse,
};
use crate::{Code, ETCD_VERSION, Status, auth, cluster};
pub(crate) use defragment::defragment;

pub(crate) mod bolt;
pub(crate) mod defragment;
pub(crate) mod housekeeping;
pub(crate) mod snapshot;

/// The size of a page of etcd's database.
const PAGE_BYTES: i64 = 4 << 10;

const BAD_TRANSFEREE: Status =
    Status::constant(Code::FailedPrecondition, "etcdserver: bad leader transferee");
const STILL_FULL: Status = Status::constant(
    Code::FailedPrecondition,
    "synod: the memory quota is used up; this alarm ends by itself when data is deleted",
);
const STILL_DIFFERS: Status = Status::constant(
    Code::FailedPrecondition,
    "synod: the members differ; this alarm ends by itself when a majority agrees; see `synod doctor`",
);
const UNEXPECTED: Status =
    Status::constant(Code::Internal, "synod: unexpected answer of the store");

pub(crate) async fn status(call: Call, _: StatusRequest) -> Result<StatusResponse, Status> {
    auth::permissions(&call).await?;
    let api = &call.api;
    // A withheld replica answers no read, but operators need its status to see the alarm.
    let size = if is_withheld(api) { 0 } else { size_bytes(api).await? as i64 };
    // etcdctl 3.6 divides by the size, which in etcd is never below one page.
    let size = size.max(PAGE_BYTES);
    let log = api.store.status().log;
    let no_leader = log.leader.is_none().then(|| Status::NO_LEADER.message.into_owned());
    let describe = |(member, alarm): &(u64, Alarm)| match member {
        0 => format!("alarm:{} ", alarm_name(*alarm)),
        _ => format!("memberID:{member} alarm:{} ", alarm_name(*alarm)),
    };
    Ok(StatusResponse {
        header: api.current_header(),
        version: ETCD_VERSION.into(),
        db_size: size,
        db_size_in_use: size,
        leader: log.leader.map_or(0, |leader| leader.0),
        raft_index: log.commit.0,
        raft_term: api.current_header().map_or(0, |header| header.raft_term),
        raft_applied_index: log.applied.0,
        errors: no_leader
            .into_iter()
            .chain(shown_alarms(api, &api.store.settings()).iter().map(describe))
            .collect(),
        is_learner: cluster::is_learner(api),
    })
}

/// The bytes of this node's keys, values and history.
async fn size_bytes(api: &Api) -> Result<u64, Status> {
    match api.read(Read::Stats, Consistency::Serializable).await?.output {
        Output::Stats(Stats { key_bytes, history_bytes, .. }) => Ok(key_bytes + history_bytes),
        _ => Err(UNEXPECTED),
    }
}

/// Whether new keys are refused for lack of memory or disk space.
fn is_full(api: &Api) -> bool {
    let quota = api.store.group().memory();
    quota.is_majority_low() || quota.reserve(1).is_err_and(|exceeded| !exceeded.is_transient())
}

/// Whether this node's keys or users differ from those of other members.
pub(crate) fn differs(api: &Api) -> bool {
    let differs = |name| {
        let standing = api.http.comparison(name).map(|comparison| comparison.standing);
        matches!(standing, Some(Standing::Differs | Standing::Disputed(_)))
    };
    differs(KV) || differs(AUTH)
}

/// Whether this node refuses all reads, because its keys are being compared or replaced.
pub(crate) fn is_withheld(api: &Api) -> bool {
    api.health().verdict() == Some(Unfit::Unchecked)
        || api.http.comparison(KV).is_some_and(|own| own.standing == Standing::Differs)
}

/// The stored alarms, NOSPACE while this node is full, and CORRUPT while it [`differs`]. These two
/// are not stored, so that they end with their causes.
fn shown_alarms(api: &Api, settings: &Settings) -> BTreeSet<(u64, Alarm)> {
    let own = [is_full(api).then_some(Alarm::NoSpace), differs(api).then_some(Alarm::Corrupt)];
    let own = own.into_iter().flatten().map(|alarm| (api.http.ids().1.0, alarm));
    settings.alarms.iter().copied().chain(own).collect()
}

pub(crate) fn alarm_name(alarm: Alarm) -> &'static str {
    match alarm {
        Alarm::NoSpace => "NOSPACE",
        Alarm::Corrupt => "CORRUPT",
    }
}

pub(crate) async fn alarm(call: Call, request: AlarmRequest) -> Result<AlarmResponse, Status> {
    let (api, permissions) = (&call.api, auth::permissions(&call).await?);
    let unknown = Status::constant(Code::InvalidArgument, "synod: unknown alarm or action");
    let (action, kind) =
        AlarmAction::of(request.action).zip(AlarmType::of(request.alarm)).ok_or(unknown)?;
    if action != AlarmAction::Get {
        permissions.check_admin(KV)?;
    }
    let settings = if action == AlarmAction::Get && is_withheld(api) {
        api.store.settings()
    } else {
        match api.read(Read::Settings, Consistency::Linearizable).await?.output {
            Output::Settings(settings) => settings,
            _ => return Err(UNEXPECTED),
        }
    };
    let wanted = match kind {
        AlarmType::None => None,
        AlarmType::NoSpace => Some(Alarm::NoSpace),
        AlarmType::Corrupt => Some(Alarm::Corrupt),
    };
    let (member, raised) = (request.member_id, shown_alarms(api, &settings).into_iter());
    let alarms: Vec<_> = match (action, wanted) {
        (AlarmAction::Get, _) => {
            raised.filter(|(_, alarm)| wanted.is_none_or(|wanted| wanted == *alarm)).collect()
        }
        (AlarmAction::Activate, Some(alarm)) => {
            api.write(&Write::Configure(Configure::RaiseAlarm(member, alarm))).await?;
            vec![(member, alarm)]
        }
        (AlarmAction::Deactivate, Some(alarm)) if settings.alarms.contains(&(member, alarm)) => {
            api.write(&Write::Configure(Configure::ClearAlarm(member, alarm))).await?;
            vec![(member, alarm)]
        }
        (AlarmAction::Deactivate, Some(Alarm::NoSpace)) if is_full(api) => return Err(STILL_FULL),
        (AlarmAction::Deactivate, Some(Alarm::Corrupt)) if differs(api) => {
            return Err(STILL_DIFFERS);
        }
        (AlarmAction::Activate | AlarmAction::Deactivate, _) => Vec::new(),
    };
    let message = |(member_id, alarm)| match alarm {
        Alarm::NoSpace => AlarmMember { member_id, alarm: AlarmType::NoSpace as i32 },
        Alarm::Corrupt => AlarmMember { member_id, alarm: AlarmType::Corrupt as i32 },
    };
    Ok(AlarmResponse {
        header: api.current_header(),
        alarms: alarms.into_iter().map(message).collect(),
    })
}

pub(crate) async fn hash(call: Call, _: HashRequest) -> Result<HashResponse, Status> {
    let HashKVResponse { header, hash, .. } = hash_kv(call, HashKVRequest { revision: 0 }).await?;
    Ok(HashResponse { header, hash })
}

/// Hashes this node's own keys, so that members can be compared.
pub(crate) async fn hash_kv(call: Call, request: HashKVRequest) -> Result<HashKVResponse, Status> {
    auth::permissions(&call).await?.check_admin(KV)?;
    let revision = u64::try_from(request.revision).map_err(|_| Status::COMPACTED)?;
    let done = call.api.read(Read::Hash { revision }, Consistency::Serializable).await?;
    let Output::Hash { hash, compact_revision } = done.output else { return Err(UNEXPECTED) };
    Ok(HashKVResponse {
        header: call.api.header(done.revision),
        hash: hash as u32,
        compact_revision: compact_revision.map_or(-1, |revision| revision as i64),
    })
}

pub(crate) async fn move_leader(
    call: Call,
    MoveLeaderRequest { target_id }: MoveLeaderRequest,
) -> Result<MoveLeaderResponse, Status> {
    auth::permissions(&call).await?.check_admin(CLUSTER)?;
    let (api, target) = (&call.api, NodeId(target_id));
    let own = api.http.ids().1;
    if api.store.leadership().leader != Some(own) {
        return Err(Status::NOT_LEADER);
    }
    if cluster::role_of(api, target_id) != Ok(MemberRole::Voter) {
        return Err(BAD_TRANSFEREE);
    }
    if target != own {
        api.store.operate(Operation::Transfer(Some(target))).await?;
    }
    Ok(MoveLeaderResponse { header: None })
}

pub(crate) async fn downgrade(
    call: Call,
    _: DowngradeRequest,
) -> Result<DowngradeResponse, Status> {
    auth::permissions(&call).await?.check_admin(CLUSTER)?;
    Err(Status::constant(Code::Unimplemented, "synod: Downgrade is not supported"))
}
