//! The Election service. The first key of a [queue](crate::queue) leads, and its value is public.

use crate::call::Call;
use crate::messages::{
    CampaignRequest, CampaignResponse, EventType, FilterType, LeaderKey, LeaderRequest,
    LeaderResponse, ProclaimRequest, ProclaimResponse, ResignRequest, ResignResponse,
    WatchCreateRequest,
};
use crate::queue::{self, Ticket, first_of, revision_of, without_code};
use crate::streams::{Requests, Responses};
use crate::{Code, Status, kv, watch};

const NOT_LEADER: Status = Status::constant(Code::Unknown, "election: not leader");
const NO_LEADER: Status = Status::constant(Code::Unknown, "election: no leader");
const NO_KEY: Status = Status::constant(Code::Unknown, "\"leader\" field must be provided");

pub(crate) async fn campaign(
    call: Call,
    CampaignRequest { name, lease, value }: CampaignRequest,
) -> Result<CampaignResponse, Status> {
    let acquired = queue::acquire(call, name.clone(), lease, Some(value)).await;
    let (ticket, header) = acquired.map_err(without_code)?.ok_or(NOT_LEADER)?;
    let Ticket { key, create_revision, lease } = ticket;
    let leader = Some(LeaderKey { name, key, rev: create_revision, lease });
    Ok(CampaignResponse { header, leader })
}

pub(crate) async fn proclaim(
    call: Call,
    request: ProclaimRequest,
) -> Result<ProclaimResponse, Status> {
    let response = ticket(request.leader)?.set(call, request.value).await.map_err(without_code)?;
    if response.succeeded {
        Ok(ProclaimResponse { header: response.header })
    } else {
        Err(NOT_LEADER)
    }
}

pub(crate) async fn resign(call: Call, request: ResignRequest) -> Result<ResignResponse, Status> {
    let response = ticket(request.leader)?.remove(call).await.map_err(without_code)?;
    Ok(ResignResponse { header: response.header })
}

pub(crate) async fn leader(call: Call, request: LeaderRequest) -> Result<LeaderResponse, Status> {
    let mut first = kv::range(call, first_of(&request.name)).await.map_err(without_code)?;
    Ok(LeaderResponse { header: first.header, kv: Some(first.kvs.pop().ok_or(NO_LEADER)?) })
}

/// Sends the current leader, and then each new leader and each new value.
pub(crate) async fn observe(
    call: Call,
    requests: Requests<LeaderRequest>,
    responses: Responses<LeaderResponse>,
) -> Result<(), Status> {
    let name = requests.single().await?.name;
    loop {
        match observe_term(&call, &name, &responses).await {
            Err(status) if status != Status::COMPACTED => return Err(without_code(status)),
            _ => {}
        }
    }
}

/// Sends the values of the current or else the next leader, until its key is deleted.
async fn observe_term(
    call: &Call,
    name: &[u8],
    responses: &Responses<LeaderResponse>,
) -> Result<(), Status> {
    let queue = first_of(name);
    let mut first = kv::range(call.clone(), queue.clone()).await?;
    let mut seen = revision_of(first.header.as_ref());
    if first.kvs.is_empty() {
        let candidates = WatchCreateRequest {
            key: queue.key,
            range_end: queue.range_end,
            start_revision: seen + 1,
            filters: vec![FilterType::NoDelete as i32],
            ..WatchCreateRequest::default()
        };
        let events = watch::next_events(call, candidates).await?.events;
        first.kvs.extend(events.into_iter().next().and_then(|event| event.kv));
        seen = first.kvs.first().map_or(seen, |leader| leader.mod_revision);
    }
    let Some(leader) = first.kvs.pop() else { return Ok(()) };
    let key = leader.key.clone();
    responses
        .send(&LeaderResponse { header: call.api.header(seen as u64), kv: Some(leader) })
        .await?;
    loop {
        let changes =
            WatchCreateRequest { key: key.clone(), start_revision: seen + 1, ..Default::default() };
        for event in watch::next_events(call, changes).await?.events {
            if event.kind == EventType::Delete as i32 {
                return Ok(());
            }
            seen = event.kv.as_ref().map_or(seen, |leader| leader.mod_revision);
            let header = call.api.header(seen as u64);
            responses.send(&LeaderResponse { header, kv: event.kv }).await?;
        }
    }
}

fn ticket(leader: Option<LeaderKey>) -> Result<Ticket, Status> {
    let LeaderKey { key, rev, lease, .. } = leader.ok_or(NO_KEY)?;
    Ok(Ticket { key, create_revision: rev, lease })
}
