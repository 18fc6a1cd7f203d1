//! The messages of the Lease service.

use super::ResponseHeader;

service! {
    "etcdserverpb.Lease" {
        LeaseGrant(LeaseGrantRequest) -> LeaseGrantResponse;
        LeaseRevoke(LeaseRevokeRequest) -> LeaseRevokeResponse;
        LeaseKeepAlive(LeaseKeepAliveRequest) -> LeaseKeepAliveResponse;
        LeaseTimeToLive(LeaseTimeToLiveRequest) -> LeaseTimeToLiveResponse;
        LeaseLeases(LeaseLeasesRequest) -> LeaseLeasesResponse;
    }
}

messages! {
    LeaseGrantRequest { 1 ttl "TTL": int64, 2 id "ID": int64, }
    LeaseGrantResponse {
        1 header: ResponseHeader,
        2 id "ID": int64,
        3 ttl "TTL": int64,
        4 error: string,
    }
    LeaseRevokeRequest { 1 id "ID": int64, }
    LeaseRevokeResponse { 1 header: ResponseHeader, }
    LeaseKeepAliveRequest { 1 id "ID": int64, }
    LeaseKeepAliveResponse {
        1 header: ResponseHeader,
        2 id "ID": int64,
        3 ttl "TTL": int64,
    }
    LeaseTimeToLiveRequest { 1 id "ID": int64, 2 keys: bool, }
    LeaseTimeToLiveResponse {
        1 header: ResponseHeader,
        2 id "ID": int64,
        3 ttl "TTL": int64,
        4 granted_ttl "grantedTTL": int64,
        5 keys: [bytes],
    }
    LeaseLeasesRequest {}
    LeaseStatus { 1 id "ID": int64, }
    LeaseLeasesResponse { 1 header: ResponseHeader, 2 leases: [LeaseStatus], }
}
