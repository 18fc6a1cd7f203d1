//! The etcd v3 API on the key-value store.
