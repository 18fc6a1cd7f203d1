//! Keeps log filters working that name a crate by its former name.

use tracing_subscriber::filter::Targets;

/// The former and the current path of the packages in `compat/`, and of modules that log and
/// have moved to another crate.
const RENAMED: &[(&str, &str)] = &[
    ("synod::commands::etcd", "synod_kv_cli::etcd"),
    ("synod::tools::paxos", "synod_paxos_cli"),
    ("synod_agent", "synod_tasks_agent"),
    ("synod_auth", "synod_auth_core"),
    ("synod_cast", "synod_cast_server"),
    ("synod_chunks", "synod_fs_chunks"),
    ("synod_clerk", "synod_kv_client"),
    ("synod_decree", "synod_paxos_server"),
    ("synod_elect", "synod_elect_server"),
    ("synod_files", "synod_fs_client"),
    ("synod_fs", "synod_fs_server"),
    ("synod_guard", "synod_auth_server"),
    ("synod_job_cli", "synod_mapreduce_cli"),
    ("synod_jobs", "synod_mapreduce_core"),
    ("synod_kv", "synod_kv_core"),
    ("synod_mapreduce", "synod_mapreduce_runner"),
    ("synod_mesh", "synod_gossip_server"),
    ("synod_mesos", "synod_tasks_server"),
    ("synod_namespace", "synod_fs_namespace"),
    ("synod_native", "synod_kv_server"),
    ("synod_node", "synod_http"),
    ("synod_ops_cli", "synod_ops"),
    ("synod_serve", "synod_host"),
    ("synod_serve::jobs", "synod_mapreduce_server::service"),
    ("synod_serve::tasks", "synod_tasks_server::service"),
    ("synod_store", "synod_store_core"),
    ("synod_tasks", "synod_tasks_core"),
    ("synod_torture", "synod_kit::torture"),
    ("synod_torture::fs", "synod_fs_cli::kit::torture"),
    ("synod_torture::kv", "synod_kv_kit::torture"),
    ("synod_vm", "synod_vm_core"),
    ("synod_webhdfs", "synod_fs_webhdfs"),
];

/// Adds a directive for each renamed crate that `filter` matches only by its former name.
pub(crate) fn translate(filter: &Targets) -> Targets {
    // The longest prefix decides. Prefixes sort first, and a later directive replaces an earlier one.
    let mut directives: Vec<_> = filter.iter().collect();
    directives.sort_unstable();

    let mut translated = filter.clone();
    for (prefix, level) in directives {
        for (former, current) in RENAMED {
            let module = prefix.strip_prefix(former).filter(|rest| rest.starts_with("::"));
            let target = match module {
                Some(module) => format!("{current}{module}"),
                None if former.starts_with(prefix) && !current.starts_with(prefix) => {
                    (*current).to_owned()
                }
                None => continue,
            };
            if filter.iter().all(|(explicit, _)| explicit != target) {
                translated = translated.with_target(target, level);
            }
        }
    }
    translated
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn former_names_and_their_prefixes_select_the_renamed_crates() {
        for (filter, target, is_enabled) in [
            ("warn,synod_native=debug", "synod_kv_server::requests", true),
            ("warn,synod_native=debug", "synod_kv_etcd", false),
            ("debug,synod_node=off", "synod_http", false),
            ("debug,synod_node=off", "synod_runtime", true),
            ("synod_fs::master=debug", "synod_fs_server::master", true),
            ("synod_fs::master=debug", "synod_fs_server::heartbeat", false),
            ("synod_serve=debug", "synod_tasks_server::service", true),
            ("synod_ops_cli=debug", "synod_ops::backup", true),
            ("synod_mesh=off,synod_mes=debug", "synod_tasks_server", true),
            ("synod_mesh=off,synod_mes=debug", "synod_gossip_server", false),
            ("synod=warn,synod_kv=debug", "synod_kv_server", true),
            ("synod_kv=off,synod_native=debug", "synod_kv_server", true),
            ("synod_kv_server=off,synod_native=debug", "synod_kv_server", false),
        ] {
            let translated = translate(&filter.parse().unwrap());
            let found = translated.would_enable(target, &tracing::Level::DEBUG);
            assert_eq!(found, is_enabled, "{target} under {filter}");
        }
    }
}
