//! The messages of the Auth service.

use super::ResponseHeader;

service! {
    "etcdserverpb.Auth" {
        AuthEnable(AuthEnableRequest) -> AuthEnableResponse;
        AuthDisable(AuthDisableRequest) -> AuthDisableResponse;
        AuthStatus(AuthStatusRequest) -> AuthStatusResponse;
        Authenticate(AuthenticateRequest) -> AuthenticateResponse;
        UserAdd(AuthUserAddRequest) -> AuthUserAddResponse;
        UserGet(AuthUserGetRequest) -> AuthUserGetResponse;
        UserList(AuthUserListRequest) -> AuthUserListResponse;
        UserDelete(AuthUserDeleteRequest) -> AuthUserDeleteResponse;
        UserChangePassword(AuthUserChangePasswordRequest) -> AuthUserChangePasswordResponse;
        UserGrantRole(AuthUserGrantRoleRequest) -> AuthUserGrantRoleResponse;
        UserRevokeRole(AuthUserRevokeRoleRequest) -> AuthUserRevokeRoleResponse;
        RoleAdd(AuthRoleAddRequest) -> AuthRoleAddResponse;
        RoleGet(AuthRoleGetRequest) -> AuthRoleGetResponse;
        RoleList(AuthRoleListRequest) -> AuthRoleListResponse;
        RoleDelete(AuthRoleDeleteRequest) -> AuthRoleDeleteResponse;
        RoleGrantPermission(AuthRoleGrantPermissionRequest) -> AuthRoleGrantPermissionResponse;
        RoleRevokePermission(AuthRoleRevokePermissionRequest) -> AuthRoleRevokePermissionResponse;
    }
}

enumerations! {
    PermissionType { Read "READ", Write "WRITE", ReadWrite "READWRITE" }
}

messages! {
    UserAddOptions { 1 no_password: bool, }
    Permission {
        1 perm_type "permType": (enum PermissionType),
        2 key: bytes,
        3 range_end: bytes,
    }
    AuthEnableRequest {}
    AuthDisableRequest {}
    AuthStatusRequest {}
    AuthenticateRequest { 1 name: string, 2 password: string, }
    AuthUserAddRequest {
        1 name: string,
        2 password: string,
        3 options: UserAddOptions,
        4 hashed_password "hashedPassword": string,
    }
    AuthUserGetRequest { 1 name: string, }
    AuthUserDeleteRequest { 1 name: string, }
    AuthUserChangePasswordRequest {
        1 name: string,
        2 password: string,
        3 hashed_password "hashedPassword": string,
    }
    AuthUserGrantRoleRequest { 1 user: string, 2 role: string, }
    AuthUserRevokeRoleRequest { 1 name: string, 2 role: string, }
    AuthRoleAddRequest { 1 name: string, }
    AuthRoleGetRequest { 1 role: string, }
    AuthUserListRequest {}
    AuthRoleListRequest {}
    AuthRoleDeleteRequest { 1 role: string, }
    AuthRoleGrantPermissionRequest { 1 name: string, 2 perm: Permission, }
    AuthRoleRevokePermissionRequest {
        1 role: string,
        2 key: bytes,
        3 range_end: bytes,
    }
    AuthEnableResponse { 1 header: ResponseHeader, }
    AuthDisableResponse { 1 header: ResponseHeader, }
    AuthStatusResponse {
        1 header: ResponseHeader,
        2 enabled: bool,
        3 auth_revision "authRevision": uint64,
    }
    AuthenticateResponse { 1 header: ResponseHeader, 2 token: string, }
    AuthUserAddResponse { 1 header: ResponseHeader, }
    AuthUserGetResponse { 1 header: ResponseHeader, 2 roles: [string], }
    AuthUserDeleteResponse { 1 header: ResponseHeader, }
    AuthUserChangePasswordResponse { 1 header: ResponseHeader, }
    AuthUserGrantRoleResponse { 1 header: ResponseHeader, }
    AuthUserRevokeRoleResponse { 1 header: ResponseHeader, }
    AuthRoleAddResponse { 1 header: ResponseHeader, }
    AuthRoleGetResponse { 1 header: ResponseHeader, 2 perm: [Permission], }
    AuthRoleListResponse { 1 header: ResponseHeader, 2 roles: [string], }
    AuthUserListResponse { 1 header: ResponseHeader, 2 users: [string], }
    AuthRoleDeleteResponse { 1 header: ResponseHeader, }
    AuthRoleGrantPermissionResponse { 1 header: ResponseHeader, }
    AuthRoleRevokePermissionResponse { 1 header: ResponseHeader, }
}
