//! Deprecated: the traits are now in `synod_harness::workload`, and each workload is with its service.

pub use synod_harness::workload::*;
pub use synod_kv_sim::lease_checker as leases;
pub use synod_queue_kit::workload as queue;

/// The models of services, under the names used in their history files.
pub const MODELS: &[synod_check::foreign::Foreign] = synod_queue_kit::KIT.models;
