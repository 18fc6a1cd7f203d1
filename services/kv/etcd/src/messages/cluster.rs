//! The messages of the Cluster and Maintenance services.

use super::ResponseHeader;

service! {
    "etcdserverpb.Cluster" {
        MemberAdd(MemberAddRequest) -> MemberAddResponse;
        MemberRemove(MemberRemoveRequest) -> MemberRemoveResponse;
        MemberUpdate(MemberUpdateRequest) -> MemberUpdateResponse;
        MemberList(MemberListRequest) -> MemberListResponse;
        MemberPromote(MemberPromoteRequest) -> MemberPromoteResponse;
    }
}

service! {
    "etcdserverpb.Maintenance" {
        Alarm(AlarmRequest) -> AlarmResponse;
        Status(StatusRequest) -> StatusResponse;
        Defragment(DefragmentRequest) -> DefragmentResponse;
        Hash(HashRequest) -> HashResponse;
        HashKV(HashKVRequest) -> HashKVResponse;
        Snapshot(SnapshotRequest) -> SnapshotResponse;
        MoveLeader(MoveLeaderRequest) -> MoveLeaderResponse;
        Downgrade(DowngradeRequest) -> DowngradeResponse;
    }
}

enumerations! {
    AlarmType { None "NONE", NoSpace "NOSPACE", Corrupt "CORRUPT" }
    AlarmAction { Get "GET", Activate "ACTIVATE", Deactivate "DEACTIVATE" }
    DowngradeAction { Validate "VALIDATE", Enable "ENABLE", Cancel "CANCEL" }
}

messages! {
    HashRequest {}
    HashKVRequest { 1 revision: int64, }
    HashKVResponse {
        1 header: ResponseHeader,
        2 hash: uint32,
        3 compact_revision: int64,
    }
    HashResponse { 1 header: ResponseHeader, 2 hash: uint32, }
    SnapshotRequest {}
    SnapshotResponse {
        1 header: ResponseHeader,
        2 remaining_bytes: uint64,
        3 blob: bytes,
    }
    Member {
        1 id "ID": uint64,
        2 name: string,
        3 peer_urls "peerURLs": [string],
        4 client_urls "clientURLs": [string],
        5 is_learner "isLearner": bool,
    }
    MemberAddRequest { 1 peer_urls "peerURLs": [string], 2 is_learner "isLearner": bool, }
    MemberAddResponse {
        1 header: ResponseHeader,
        2 member: Member,
        3 members: [Member],
    }
    MemberRemoveRequest { 1 id "ID": uint64, }
    MemberRemoveResponse { 1 header: ResponseHeader, 2 members: [Member], }
    MemberUpdateRequest { 1 id "ID": uint64, 2 peer_urls "peerURLs": [string], }
    MemberUpdateResponse { 1 header: ResponseHeader, 2 members: [Member], }
    MemberListRequest { 1 linearizable: bool, }
    MemberListResponse { 1 header: ResponseHeader, 2 members: [Member], }
    MemberPromoteRequest { 1 id "ID": uint64, }
    MemberPromoteResponse { 1 header: ResponseHeader, 2 members: [Member], }
    DefragmentRequest {}
    DefragmentResponse { 1 header: ResponseHeader, }
    MoveLeaderRequest { 1 target_id "targetID": uint64, }
    MoveLeaderResponse { 1 header: ResponseHeader, }
    AlarmRequest {
        1 action: (enum AlarmAction),
        2 member_id "memberID": uint64,
        3 alarm: (enum AlarmType),
    }
    AlarmMember { 1 member_id "memberID": uint64, 2 alarm: (enum AlarmType), }
    AlarmResponse { 1 header: ResponseHeader, 2 alarms: [AlarmMember], }
    DowngradeRequest { 1 action: (enum DowngradeAction), 2 version: string, }
    DowngradeResponse { 1 header: ResponseHeader, 2 version: string, }
    StatusRequest {}
    StatusResponse {
        1 header: ResponseHeader,
        2 version: string,
        3 db_size "dbSize": int64,
        4 leader: uint64,
        5 raft_index "raftIndex": uint64,
        6 raft_term "raftTerm": uint64,
        7 raft_applied_index "raftAppliedIndex": uint64,
        8 errors: [string],
        9 db_size_in_use "dbSizeInUse": int64,
        10 is_learner "isLearner": bool,
    }
}
