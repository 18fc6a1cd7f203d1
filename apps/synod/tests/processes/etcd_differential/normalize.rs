//! Removes from responses what may differ between two clusters.

use std::fmt::Debug;

use synod_kv_etcd::messages::{
    CompactionResponse, DeleteRangeResponse, LeaseGrantResponse, LeaseKeepAliveResponse,
    LeaseLeasesResponse, LeaseRevokeResponse, LeaseTimeToLiveResponse, PutResponse, RangeResponse,
    ResponseHeader, TxnResponse, WatchResponse,
};

pub(super) trait Normalize: PartialEq + Debug + Sized {
    fn header(&mut self) -> Option<&mut ResponseHeader>;

    fn normalize_fields(&mut self);

    /// Reduces the ids and the term in the header to whether they are set. The headers within a
    /// transaction stay as they are.
    fn normalized(mut self) -> Self {
        if let Some(ResponseHeader { cluster_id, member_id, raft_term, .. }) = self.header() {
            for field in [cluster_id, member_id, raft_term] {
                *field = (*field).min(1);
            }
        }
        self.normalize_fields();
        self
    }
}

macro_rules! normalize {
    ($($type:ty),* => $fields:expr) => {$(
        impl Normalize for $type {
            fn header(&mut self) -> Option<&mut ResponseHeader> {
                self.header.as_mut()
            }

            fn normalize_fields(&mut self) {
                let normalize: fn(&mut Self) = $fields;
                normalize(self);
            }
        }
    )*};
}

normalize!(RangeResponse, PutResponse, DeleteRangeResponse, TxnResponse, CompactionResponse => |_| ());
normalize!(LeaseGrantResponse, LeaseRevokeResponse, LeaseKeepAliveResponse, WatchResponse => |_| ());

// The order of leases is unspecified.
normalize!(LeaseLeasesResponse => |response| response.leases.sort_by_key(|lease| lease.id));

// The order of keys is unspecified, and the remaining time depends on the clock.
normalize!(LeaseTimeToLiveResponse => |response| {
    response.keys.sort();
    if response.granted_ttl > 0 && (0..600).contains(&(response.granted_ttl - response.ttl)) {
        response.ttl = response.granted_ttl;
    }
});
