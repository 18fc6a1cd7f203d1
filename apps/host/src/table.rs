//! The table of all services. A line has:
//!
//! - the condition under which the service is built, here and in the program;
//! - its commands, and its arguments of other commands, for the hints of a build that lacks them;
//! - `node`, its [`Service`](synod_service::Service), if a node hosts it;
//! - `cli`, its [`Commands`](synod_service::commands::Commands), if it has any;
//! - `kit`, its entries in the test tools, if it has any. Only the feature `tools` builds them.
//!
//! `synod up` lists services and their flags in this order.

use crate::registration::register;

register! {
    (true) [], node: synod_kv_server::DECLARATION, cli: synod_kv_cli::COMMANDS, kit: synod_kv_cli::kit::KIT;
    (true) [], node: synod_queue_server::DECLARATION, cli: synod_queue_cli::COMMANDS, kit: synod_queue_cli::kit::KIT;
    (feature = "store") ["store", "up store"], node: synod_store_server::DECLARATION, cli: synod_store_cli::COMMANDS, kit: synod_store_cli::kit::KIT;
    (any(feature = "fs", feature = "trial")) ["fs", "up fs"], node: synod_fs_server::DECLARATION, cli: synod_fs_cli::COMMANDS, kit: synod_fs_cli::kit::KIT;
    (any(feature = "s3", feature = "trial")) ["up s3"], node: synod_fs_s3::DECLARATION;
    (feature = "auth") ["init", "join", "connect"], cli: synod_ops::setup::COMMANDS;
    (feature = "auth") ["access", "certs", "users", "roles", "up --secure"], node: synod_auth_server::DECLARATION, cli: synod_auth_cli::COMMANDS;
    (feature = "tasks") ["tasks", "up tasks"], node: synod_tasks_server::DECLARATION, cli: synod_tasks_cli::COMMANDS, kit: synod_tasks_cli::kit::KIT;
    (feature = "job") ["job"], node: synod_mapreduce_server::DECLARATION, cli: synod_mapreduce_cli::COMMANDS, kit: synod_mapreduce_cli::kit::KIT;
    (feature = "etcd") ["up etcd"], node: synod_kv_etcd::DECLARATION, cli: etcd::COMMANDS;
    (feature = "cache") ["redis", "up redis"], node: synod_redis_server::DURABLE, cli: synod_redis_cli::REDIS_COMMANDS;
    (feature = "cache") ["cache", "up cache", "up --safe"], node: synod_redis_server::DECLARATION, cli: synod_redis_cli::CACHE_COMMANDS, kit: synod_redis_cli::kit::KIT;
    (any(feature = "zookeeper", feature = "trial")) ["zookeeper", "up zookeeper"], node: synod_zookeeper_server::DECLARATION, cli: synod_zookeeper_cli::COMMANDS, kit: synod_zookeeper_cli::kit::KIT;
    (feature = "cast") ["chat", "cast"], cli: synod_cast_server::cli::COMMANDS, kit: synod_cast_server::cli::kit::KIT;
    (feature = "gossip") ["gossip"], cli: synod_gossip_server::cli::COMMANDS;
    (feature = "vm-commands") ["vm"], cli: synod_vm_cli::COMMANDS, kit: synod_vm_cli::kit::KIT;
    (true) [], kit: synod_elect_server::kit::KIT;
}
