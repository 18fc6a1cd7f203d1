//! The protobuf messages in etcd's files, with the fields that are read.

use prost::Message;
use synod_error::{ErrorMessage, message};

use crate::messages::{
    AlarmRequest, AuthDisableRequest, AuthEnableRequest, AuthRoleAddRequest, AuthRoleDeleteRequest,
    AuthRoleGrantPermissionRequest, AuthRoleRevokePermissionRequest, AuthUserAddRequest,
    AuthUserChangePasswordRequest, AuthUserDeleteRequest, AuthUserGrantRoleRequest,
    AuthUserRevokeRoleRequest, CompactionRequest, DeleteRangeRequest, LeaseGrantRequest,
    LeaseRevokeRequest, Permission, PutRequest, TxnRequest, UserAddOptions,
};

/// Decodes a message. The error names `what` it is.
pub(super) fn decode<M: Message + Default>(bytes: &[u8], what: &str) -> Result<M, ErrorMessage> {
    M::decode(bytes).map_err(|_| message!("{what} cannot be decoded"))
}

#[derive(Message)]
pub(super) struct Record {
    #[prost(int64, tag = 1)]
    pub(super) kind: i64,
    /// The CRC-32C of the data of all records so far.
    #[prost(uint32, tag = 2)]
    pub(super) crc: u32,
    #[prost(bytes, tag = 3)]
    pub(super) data: Vec<u8>,
}

#[derive(Message, PartialEq)]
pub(super) struct Metadata {
    #[prost(uint64, tag = 1)]
    pub(super) member: u64,
    #[prost(uint64, tag = 2)]
    pub(super) cluster: u64,
}

#[derive(Message)]
pub(super) struct HardState {
    #[prost(uint64, tag = 3)]
    pub(super) commit: u64,
}

/// The note in the log that a snapshot was saved.
#[derive(Message)]
pub(super) struct SnapshotMark {
    #[prost(uint64, tag = 1)]
    pub(super) index: u64,
    #[prost(uint64, tag = 2)]
    pub(super) term: u64,
}

#[derive(Message)]
pub(super) struct Entry {
    /// 0 for a request, and otherwise a change of members.
    #[prost(int32, tag = 1)]
    pub(super) kind: i32,
    #[prost(uint64, tag = 2)]
    pub(super) term: u64,
    #[prost(uint64, tag = 3)]
    pub(super) index: u64,
    #[prost(bytes, tag = 4)]
    pub(super) data: Vec<u8>,
}

impl Entry {
    pub(super) fn changes_members(&self) -> bool {
        self.kind != 0
    }
}

#[derive(Message)]
pub(super) struct ConfChange {
    #[prost(int32, tag = 2)]
    pub(super) kind: i32,
    #[prost(uint64, tag = 3)]
    pub(super) member: u64,
    /// The member, in JSON.
    #[prost(bytes, tag = 4)]
    pub(super) context: Vec<u8>,
}

#[derive(Message)]
pub(super) struct SnapFile {
    #[prost(uint32, tag = 1)]
    pub(super) crc: u32,
    /// A [`RaftSnapshot`].
    #[prost(bytes, tag = 2)]
    pub(super) data: Vec<u8>,
}

#[derive(Message)]
pub(super) struct RaftSnapshot {
    /// The store of the v2 API, in JSON. It also lists the members.
    #[prost(bytes, tag = 1)]
    pub(super) data: Vec<u8>,
}

#[derive(Message)]
pub(super) struct Lease {
    #[prost(int64, tag = 1)]
    pub(super) id: i64,
    #[prost(int64, tag = 2)]
    pub(super) ttl_s: i64,
}

#[derive(Message)]
pub(super) struct User {
    #[prost(string, tag = 1)]
    pub(super) name: String,
    /// A bcrypt hash as text, or empty.
    #[prost(bytes, tag = 2)]
    pub(super) password: Vec<u8>,
    #[prost(string, repeated, tag = 3)]
    pub(super) roles: Vec<String>,
    #[prost(message, tag = 4)]
    pub(super) options: Option<UserAddOptions>,
}

#[derive(Message)]
pub(super) struct Role {
    #[prost(string, tag = 1)]
    pub(super) name: String,
    #[prost(message, repeated, tag = 2)]
    pub(super) permissions: Vec<Permission>,
}

/// The user who made a request, and the revision of the rights that the user was checked against.
#[derive(Message)]
pub(super) struct Sender {
    #[prost(string, tag = 2)]
    pub(super) user: String,
    #[prost(uint64, tag = 3)]
    pub(super) auth_revision: u64,
}

#[derive(Message)]
pub(super) struct Request {
    #[prost(message, tag = 100)]
    pub(super) sender: Option<Sender>,
    /// `None` for a request that changes neither keys, leases, alarms nor users.
    #[prost(
        oneof = "Action",
        tags = "4, 5, 6, 7, 8, 9, 10, 1000, 1011, 1100, 1101, 1103, 1104, 1105, 1200, 1201, 1203, 1204"
    )]
    pub(super) action: Option<Action>,
}

#[derive(prost::Oneof)]
pub(super) enum Action {
    #[prost(message, tag = 4)]
    Put(PutRequest),
    #[prost(message, tag = 5)]
    Delete(DeleteRangeRequest),
    #[prost(message, tag = 6)]
    Txn(TxnRequest),
    #[prost(message, tag = 7)]
    Compact(CompactionRequest),
    #[prost(message, tag = 8)]
    Grant(LeaseGrantRequest),
    #[prost(message, tag = 9)]
    Revoke(LeaseRevokeRequest),
    #[prost(message, tag = 10)]
    Alarm(AlarmRequest),
    #[prost(message, tag = 1000)]
    EnableAuth(AuthEnableRequest),
    #[prost(message, tag = 1011)]
    DisableAuth(AuthDisableRequest),
    #[prost(message, tag = 1100)]
    AddUser(AuthUserAddRequest),
    #[prost(message, tag = 1101)]
    DeleteUser(AuthUserDeleteRequest),
    #[prost(message, tag = 1103)]
    ChangePassword(AuthUserChangePasswordRequest),
    #[prost(message, tag = 1104)]
    GrantRole(AuthUserGrantRoleRequest),
    #[prost(message, tag = 1105)]
    RevokeRole(AuthUserRevokeRoleRequest),
    #[prost(message, tag = 1200)]
    AddRole(AuthRoleAddRequest),
    #[prost(message, tag = 1201)]
    DeleteRole(AuthRoleDeleteRequest),
    #[prost(message, tag = 1203)]
    GrantPermission(AuthRoleGrantPermissionRequest),
    #[prost(message, tag = 1204)]
    RevokePermission(AuthRoleRevokePermissionRequest),
}
