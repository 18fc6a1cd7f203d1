//! The table of methods.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use crate::auth::manage;
use crate::messages::{HEALTH_WATCH_PATH, OBSERVE_PATH};
use crate::method::Method;
use crate::{cluster, election, health, kv, lease, lock, maintenance, watch};

fn methods() -> Vec<Method> {
    vec![
        Method::unary(kv::serve_range),
        Method::unary(kv::serve_put),
        Method::unary(kv::serve_delete_range),
        Method::unary(kv::serve_txn),
        Method::unary(kv::compact),
        Method::streaming(watch::watch),
        Method::unary(lease::grant),
        Method::unary(lease::revoke),
        Method::streaming(lease::keep_alive),
        Method::unary(lease::time_to_live),
        Method::unary(lease::leases),
        Method::unary(cluster::add),
        Method::unary(cluster::remove),
        Method::unary(cluster::update),
        Method::unary(cluster::list),
        Method::unary(cluster::promote),
        Method::unary(maintenance::alarm),
        Method::unary(maintenance::status),
        Method::unary(maintenance::defragment),
        Method::unary(maintenance::hash),
        Method::unary(maintenance::hash_kv),
        Method::unary(maintenance::move_leader),
        Method::unary(maintenance::downgrade),
        Method::streaming(maintenance::snapshot::snapshot),
        Method::unary(manage::enable),
        Method::unary(manage::disable),
        Method::unary(manage::status),
        Method::unary(manage::authenticate),
        Method::unary(manage::add_user),
        Method::unary(manage::get_user),
        Method::unary(manage::list_users),
        Method::unary(manage::delete_user),
        Method::unary(manage::change_password),
        Method::unary(manage::grant_role),
        Method::unary(manage::revoke_role),
        Method::unary(manage::add_role),
        Method::unary(manage::get_role),
        Method::unary(manage::list_roles),
        Method::unary(manage::delete_role),
        Method::unary(manage::grant_permission),
        Method::unary(manage::revoke_permission),
        Method::unary(lock::lock),
        Method::unary(lock::unlock),
        Method::unary(election::campaign),
        Method::unary(election::proclaim),
        Method::unary(election::leader),
        Method::unary(election::resign),
        Method::streaming(election::observe).at(OBSERVE_PATH),
        Method::unary(health::grpc::check),
        Method::unary(health::grpc::watch).at(HEALTH_WATCH_PATH),
    ]
}

static METHODS: LazyLock<BTreeMap<&str, Method>> =
    LazyLock::new(|| methods().into_iter().map(|method| (method.path, method)).collect());

pub(crate) fn method(path: &str) -> Option<&'static Method> {
    METHODS.get(path)
}

/// All methods, in the order of their paths.
pub(crate) fn all() -> impl Iterator<Item = &'static Method> {
    METHODS.values()
}
