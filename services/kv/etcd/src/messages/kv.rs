//! The messages of the KV service.

service! {
    "etcdserverpb.KV" {
        Range(RangeRequest) -> RangeResponse;
        Put(PutRequest) -> PutResponse;
        DeleteRange(DeleteRangeRequest) -> DeleteRangeResponse;
        Txn(TxnRequest) -> TxnResponse;
        Compact(CompactionRequest) -> CompactionResponse;
    }
}

enumerations! {
    SortOrder { None "NONE", Ascend "ASCEND", Descend "DESCEND" }
    SortTarget { Key "KEY", Version "VERSION", Create "CREATE", Mod "MOD", Value "VALUE" }
    CompareResult { Equal "EQUAL", Greater "GREATER", Less "LESS", NotEqual "NOT_EQUAL" }
    CompareTarget { Version "VERSION", Create "CREATE", Mod "MOD", Value "VALUE", Lease "LEASE" }
}

messages! {
    KeyValue {
        1 key: bytes,
        2 create_revision: int64,
        3 mod_revision: int64,
        4 version: int64,
        5 value: bytes,
        6 lease: int64,
    }
    ResponseHeader {
        1 cluster_id: uint64,
        2 member_id: uint64,
        3 revision: int64,
        4 raft_term: uint64,
    }
    RangeRequest {
        1 key: bytes,
        2 range_end: bytes,
        3 limit: int64,
        4 revision: int64,
        5 sort_order: (enum SortOrder),
        6 sort_target: (enum SortTarget),
        7 serializable: bool,
        8 keys_only: bool,
        9 count_only: bool,
        10 min_mod_revision: int64,
        11 max_mod_revision: int64,
        12 min_create_revision: int64,
        13 max_create_revision: int64,
    }
    RangeResponse {
        1 header: ResponseHeader,
        2 kvs: [KeyValue],
        3 more: bool,
        4 count: int64,
    }
    PutRequest {
        1 key: bytes,
        2 value: bytes,
        3 lease: int64,
        4 prev_kv: bool,
        5 ignore_value: bool,
        6 ignore_lease: bool,
    }
    PutResponse { 1 header: ResponseHeader, 2 prev_kv: KeyValue, }
    DeleteRangeRequest {
        1 key: bytes,
        2 range_end: bytes,
        3 prev_kv: bool,
    }
    DeleteRangeResponse {
        1 header: ResponseHeader,
        2 deleted: int64,
        3 prev_kvs: [KeyValue],
    }
    RequestOp { oneof request: Request(1, 2, 3, 4), }
    ResponseOp { oneof response: Response(1, 2, 3, 4), }
    Compare {
        1 result: (enum CompareResult),
        2 target: (enum CompareTarget),
        3 key: bytes,
        64 range_end: bytes,
        oneof target_union: CompareOperand(4, 5, 6, 7, 8),
    }
    TxnRequest {
        1 compare: [Compare],
        2 success: [RequestOp],
        3 failure: [RequestOp],
    }
    TxnResponse {
        1 header: ResponseHeader,
        2 succeeded: bool,
        3 responses: [ResponseOp],
    }
    CompactionRequest { 1 revision: int64, 2 physical: bool, }
    CompactionResponse { 1 header: ResponseHeader, }
}

oneof! {
    Request {
        1 request_range: Range(RangeRequest),
        2 request_put: Put(PutRequest),
        3 request_delete_range: DeleteRange(DeleteRangeRequest),
        4 request_txn: Txn(TxnRequest),
    }
}

oneof! {
    Response {
        1 response_range: Range(RangeResponse),
        2 response_put: Put(PutResponse),
        3 response_delete_range: DeleteRange(DeleteRangeResponse),
        4 response_txn: Txn(TxnResponse),
    }
}

#[derive(Clone, PartialEq, prost::Oneof)]
pub enum CompareOperand {
    #[prost(int64, tag = 4)]
    Version(i64),
    #[prost(int64, tag = 5)]
    CreateRevision(i64),
    #[prost(int64, tag = 6)]
    ModRevision(i64),
    #[prost(bytes = "bytes", tag = 7)]
    Value(bytes::Bytes),
    #[prost(int64, tag = 8)]
    Lease(i64),
}

impl CompareOperand {
    const VARIANTS: &[super::Field] = &[
        field!(Oneof 4 Int64, version),
        field!(Oneof 5 Int64, create_revision),
        field!(Oneof 6 Int64, mod_revision),
        field!(Oneof 7 Bytes, value),
        field!(Oneof 8 Int64, lease),
    ];
}
