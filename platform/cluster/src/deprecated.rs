//! The released settings of the cache and the etcd API.

pub(crate) mod services;
