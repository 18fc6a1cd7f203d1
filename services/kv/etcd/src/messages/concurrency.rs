//! The messages of the Lock and Election services.

use super::{KeyValue, ResponseHeader};

service! {
    "v3lockpb.Lock" {
        Lock(LockRequest) -> LockResponse;
        Unlock(UnlockRequest) -> UnlockResponse;
    }
}

service! {
    "v3electionpb.Election" {
        Campaign(CampaignRequest) -> CampaignResponse;
        Proclaim(ProclaimRequest) -> ProclaimResponse;
        Leader(LeaderRequest) -> LeaderResponse;
        Resign(ResignRequest) -> ResignResponse;
    }
}

messages! {
    LockRequest { 1 name: bytes, 2 lease: int64, }
    LockResponse { 1 header: ResponseHeader, 2 key: bytes, }
    UnlockRequest { 1 key: bytes, }
    UnlockResponse { 1 header: ResponseHeader, }
    CampaignRequest {
        1 name: bytes,
        2 lease: int64,
        3 value: bytes,
    }
    CampaignResponse { 1 header: ResponseHeader, 2 leader: LeaderKey, }
    LeaderKey {
        1 name: bytes,
        2 key: bytes,
        3 rev: int64,
        4 lease: int64,
    }
    LeaderRequest { 1 name: bytes, }
    LeaderResponse { 1 header: ResponseHeader, 2 kv: KeyValue, }
    ResignRequest { 1 leader: LeaderKey, }
    ResignResponse { 1 header: ResponseHeader, }
    ProclaimRequest { 1 leader: LeaderKey, 2 value: bytes, }
    ProclaimResponse { 1 header: ResponseHeader, }
}

/// The path of the streaming variant of `Leader`, which has the same messages.
pub const OBSERVE_PATH: &str = "/v3electionpb.Election/Observe";
