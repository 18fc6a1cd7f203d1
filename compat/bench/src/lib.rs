//! Deprecated: the load generator is now `synod_kit::bench`, and each benchmark is with its service.

pub use synod_cache_cli::kit::load as cache;
pub use synod_elect_server::kit::succession;
pub use synod_fs_cli::kit::load as fs;
pub use synod_kit::bench::{Error, Result, Stop, load, machine, report, service};
pub use synod_kv_kit::{Servers, failover, keys, load as kv};
pub use synod_store_cli::kit::load as store;
pub use synod_tasks_cli::kit::load as tasks;
