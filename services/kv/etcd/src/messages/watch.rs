//! The messages of the Watch service.

use super::{KeyValue, ResponseHeader};

service! {
    "etcdserverpb.Watch" {
        Watch(WatchRequest) -> WatchResponse;
    }
}

enumerations! {
    EventType { Put "PUT", Delete "DELETE" }
    FilterType { NoPut "NOPUT", NoDelete "NODELETE" }
}

messages! {
    Event {
        1 kind "type": (enum EventType),
        2 kv: KeyValue,
        3 prev_kv: KeyValue,
    }
    WatchRequest { oneof request_union: WatchAction(1, 2, 3), }
    WatchCreateRequest {
        1 key: bytes,
        2 range_end: bytes,
        3 start_revision: int64,
        4 progress_notify: bool,
        5 filters: [enum FilterType],
        6 prev_kv: bool,
        7 watch_id: int64,
        8 fragment: bool,
    }
    WatchCancelRequest { 1 watch_id: int64, }
    WatchProgressRequest {}
    WatchResponse {
        1 header: ResponseHeader,
        2 watch_id: int64,
        3 created: bool,
        4 canceled: bool,
        5 compact_revision: int64,
        6 cancel_reason: string,
        7 fragment: bool,
        11 events: [Event],
    }
}

oneof! {
    WatchAction {
        1 create_request: Create(WatchCreateRequest),
        2 cancel_request: Cancel(WatchCancelRequest),
        3 progress_request: Progress(WatchProgressRequest),
    }
}
