//! The layer rule: which crate may depend on which. `ARCHITECTURE.md` gives the reasons.
//!
//! A pattern is a crate's folder in which `*` stands for any one name, and `OWN` for the service of
//! the depending crate. A crate may use everything that any matching row allows.

use crate::{Finding, Repository};

/// Allowed dependencies, by layer and, within a service, by role.
const ALLOWED: &[(&str, &[&str])] = &[
    ("core/engine", &[]),
    ("core/codec", &[]),
    ("core/error", &[]),
    ("core/founding", &["core/engine"]),
    ("core/lifecycle", &["core/engine"]),
    ("core/consensus", &["core/engine"]),
    ("core/replica", &["core/consensus", "core/engine"]),
    ("core/api", &["core/codec", "core/consensus", "core/engine", "core/lifecycle"]),
    ("core/rights", &["core/codec", "core/consensus"]),
    ("core/log", &["core/codec", "core/consensus", "core/engine"]),
    ("protocols/*", &["core/*"]),
    ("protocols/zab", &["protocols/election"]),
    ("examples/*", &["core/*"]),
    ("drivers/*", &["core/*"]),
    ("drivers/runtime", &["drivers/tls", "drivers/wal", "platform/key"]),
    ("platform/*", &["core/*", "drivers/runtime", "drivers/tls", "platform/*"]),
    ("platform/engines", &["protocols/*"]),
    ("platform/hosted-logs", &["protocols/paxos", "protocols/raft", "protocols/zab"]),
    ("services/*/core", &["core/*", "protocols/gossip"]),
    ("services/redis/core", &["protocols/election"]),
    ("services/redis/keyspace", &["core/codec"]),
    ("services/redis/scripts", &["services/redis/keyspace"]),
    ("services/redis/durable", &["core/*", "services/redis/keyspace", "services/redis/scripts"]),
    ("services/redis/sim", &["protocols/election", "platform/engines", "services/redis/durable"]),
    ("services/redis/sim", &["services/redis/keyspace", "services/redis/scripts"]),
    ("services/fs/namespace", &["core/*"]),
    ("services/fs/core", &["services/fs/namespace"]),
    ("services/*/client", &["core/*", "drivers/tls", "services/OWN/core"]),
    ("services/fs/client", &["services/fs/namespace"]),
    ("services/*/server", SERVER),
    ("services/fs/mount", &["services/fs/client"]),
    ("services/fs/s3", SERVER),
    ("services/kv/etcd", SERVER),
    ("services/tasks/agent", SERVER),
    ("services/mapreduce/runner", SERVER),
    (
        "services/*/cli",
        &["core/*", "drivers/tls", "platform/*", "services/OWN/*", "services/*/client"],
    ),
    ("services/kv/cli", &["drivers/runtime"]),
    ("services/*/sim", &["core/*", "drivers/sim", "testkit/*", "lab/core", "services/OWN/core"]),
    ("services/fs/sim", &["protocols/raft", "services/fs/namespace"]),
    ("services/mapreduce/sim", &["protocols/raft"]),
    ("services/zookeeper/sim", &["platform/engines"]),
    ("services/kv/sim", &["platform/engines"]),
    ("testkit/*", &["core/*", "protocols/*", "drivers/sim", "drivers/explore", "testkit/*"]),
    ("testkit/*", &["lab/core"]),
    ("testkit/trials", &["lab/protocols"]),
    ("testkit/harness", &["drivers/tls", "platform/engines"]),
    ("testkit/kit", &["drivers/wal", "platform/*"]),
    ("lab/core", &["core/*", "drivers/sim", "drivers/explore", "testkit/*"]),
    ("lab/protocols", &["core/*", "protocols/*", "drivers/sim", "testkit/*", "lab/core"]),
    ("lab/systems", LIBRARIES),
    ("lab/server", LIBRARIES),
    ("lab/tester", LIBRARIES),
    ("lab/cli", LIBRARIES),
    ("lab/*", &["apps/catalogue"]),
    ("apps/*", LIBRARIES),
    ("apps/*", &["apps/catalogue"]),
    ("lab/server", &["lab/systems"]),
    ("lab/cli", &["lab/tester", "lab/server", "lab/systems"]),
    ("apps/ops", &["apps/host"]),
    ("apps/console", &["apps/ops"]),
    ("apps/members", &["apps/host"]),
    ("apps/node", &["apps/console", "apps/host", "apps/members", "apps/ops"]),
    ("apps/synod", &["apps/console", "lab/cli", "lab/systems", "apps/host", "apps/ops"]),
    ("sdk", LIBRARIES),
    ("apps/synod", &["apps/demo", "apps/members", "apps/node"]),
    ("tests/smoke", &["apps/synod"]),
    ("xtask", &[]),
];

/// Layers that depend on no service, whatever `ALLOWED` says, and not even in tests.
const SERVICE_FREE: &[&str] = &["platform/*", "testkit/*", "lab/core", "lab/protocols"];

/// The crates of services. The example is a service too.
const SERVICES: &[&str] = &["services/*/*", "examples/*"];

/// The only exception: the guide's service, a test of `platform/service`, extends the example.
const SERVICE_EXCEPTIONS: &[(&str, &[&str])] = &[("platform/service", &["examples/queue"])];

/// Shared I/O code, and the only crates of the workspace that it may depend on. Every impure crate
/// may use it, except those dependencies.
const PLUMBING: &[(&str, &[&str])] = &[
    ("platform/io", &["core/*"]),
    ("platform/net", &["core/codec", "drivers/tls", "platform/io"]),
];

/// A server reaches other services through their clients, and checks permissions.
const SERVER: &[&str] = &[
    "core/*",
    "protocols/*",
    "drivers/runtime",
    "drivers/tls",
    "platform/*",
    "services/OWN/*",
    "services/*/client",
];

/// Dependencies of a service's entries for the test tools. Outside a crate of their own, they must
/// be behind the feature `kit`, so that `cargo up` does not compile them.
const KIT: &[&str] = &[
    "core/*",
    "protocols/*",
    "drivers/sim",
    "platform/*",
    "testkit/*",
    "lab/core",
    "services/OWN/*",
    "examples/OWN",
];

/// Every crate that is not an app. Tests and examples may use all of these.
const LIBRARIES: &[&str] = &[
    "core/*",
    "protocols/*",
    "drivers/*",
    "platform/*",
    "services/*/*",
    "testkit/*",
    "lab/core",
    "lab/protocols",
    "examples/*",
    "sdk",
];

/// Third-party crates that a pure crate may use. None of them does I/O.
const PURE_THIRD_PARTY: &[&str] = &[
    "bytes",
    "hex",
    "imbl",
    "once_cell",
    "postcard",
    "rand_core",
    "rand_pcg",
    "serde",
    "thiserror",
    "xxhash-rust",
];

/// Layers in which every crate is pure.
pub(crate) const PURE_LAYERS: &[&str] = &["core", "protocols", "examples"];

/// Whether the crate in the folder `home` is pure: by its layer, its role, or its manifest.
pub fn is_pure(repository: &Repository, home: &str) -> bool {
    let manifest = repository.files.get(&format!("{home}/Cargo.toml"));
    PURE_LAYERS.iter().any(|layer| matches(&format!("{layer}/*"), home))
        || matches("services/*/core", home)
        || manifest.is_some_and(|text| text.contains("[package.metadata.synod]\npure = true"))
}

/// Reports unknown crates, forbidden dependencies, and crates that do not follow the workspace's
/// lints or names.
pub fn check(repository: &Repository) -> Vec<Finding> {
    let mut findings = Vec::new();
    for package in &repository.packages {
        let home = package.home.as_str();
        let mut report = |what: String| findings.push(Finding::about(home, what));
        let name = name_of(home);
        if package.name != name {
            report(format!("is called {}; call it {name}, after its folder", package.name));
        }
        let manifest = repository.files.get(&format!("{home}/Cargo.toml"));
        if manifest.is_some_and(|text| !text.contains("[lints]\nworkspace = true")) {
            report("has its own lints; write `[lints]` with `workspace = true`".into());
        }
        let is_plumbing = PLUMBING.iter().any(|(folder, _)| *folder == home);
        let table = if is_plumbing { PLUMBING } else { ALLOWED };
        let rows: Vec<_> = table.iter().filter(|(from, _)| matches(from, home)).collect();
        if rows.is_empty() {
            report("has no known layer or role; add it to ALLOWED in xtask/src/layers.rs".into());
            continue;
        }
        let service = home.split('/').nth(1).unwrap_or_default();
        let allows = |patterns: &[&str], to: &str| {
            patterns.iter().any(|pattern| matches(&pattern.replace("OWN", service), to))
        };
        let is_usable_plumbing = |to: &str| {
            !is_plumbing
                && !is_pure(repository, home)
                && PLUMBING.iter().any(|(folder, below)| *folder == to && !below.contains(&home))
        };
        for dependency in &package.dependencies {
            match &dependency.home {
                Some(to) if is_service_exception(home, to) || to == "core/error" => {}
                Some(to) if allows(SERVICE_FREE, home) && allows(SERVICES, to) => {
                    report(format!(
                        "depends on {to}, but its layer names no service; let the service declare \
                         what is needed, as platform/service/README.md shows"
                    ));
                }
                Some(to) if rows.iter().any(|(_, patterns)| allows(patterns, to)) => {}
                Some(to) if allows(KIT, to) && is_for_kit(repository, home, &dependency.name) => {}
                Some(to) if is_usable_plumbing(to) => {}
                Some(to) if dependency.dev && allows(LIBRARIES, to) => {}
                Some(to) => report(format!(
                    "{} on {to}, which the layer rule does not allow; reverse the dependency, move \
                     what is needed into core or platform, or change xtask/src/layers.rs",
                    if dependency.dev { "tests depend" } else { "depends" }
                )),
                None if dependency.dev || !is_pure(repository, home) => {}
                None if PURE_THIRD_PARTY.contains(&dependency.name.as_str()) => {}
                None => report(format!(
                    "is pure but depends on {}; do without, or show that it does no I/O and add it \
                     to PURE_THIRD_PARTY in xtask/src/layers.rs",
                    dependency.name
                )),
            }
        }
    }
    findings
}

/// Whether the feature `kit` of the service's crate in `home` enables this optional dependency.
fn is_for_kit(repository: &Repository, home: &str, dependency: &str) -> bool {
    matches("services/*/*", home)
        && !is_pure(repository, home)
        && enables(repository, home, "kit", dependency)
}

/// Whether a feature of the crate in `home` enables this optional dependency.
fn enables(repository: &Repository, home: &str, feature: &str, dependency: &str) -> bool {
    let manifest = repository.files.get(&format!("{home}/Cargo.toml"));
    let start = format!("\n{feature} = [");
    let list = manifest.and_then(|text| text.split_once(&start)?.1.split(']').next());
    list.is_some_and(|list| list.contains(&format!("\"dep:{dependency}\"")))
}

fn is_service_exception(home: &str, to: &str) -> bool {
    SERVICE_EXCEPTIONS.iter().any(|(from, services)| *from == home && services.contains(&to))
}

/// The name of the package in the folder `home`: its path without the layer.
fn name_of(home: &str) -> String {
    match home {
        "xtask" => "xtask".into(),
        "apps/synod" => "synod".into(),
        "lab/core" => "synod-lab".into(),
        _ if matches("lab/*", home) => format!("synod-{}", home.replace('/', "-")),
        _ => {
            let path = home.split_once('/').map_or(home, |(_layer, path)| path);
            format!("synod-{}", path.replace('/', "-"))
        }
    }
}

fn matches(pattern: &str, home: &str) -> bool {
    let (pattern, home) = (pattern.split('/'), home.split('/'));
    pattern.clone().count() == home.clone().count()
        && pattern.zip(home).all(|(wanted, name)| wanted == "*" || wanted == name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::repository::{Dependency, Package};

    fn findings(home: &str, dependencies: Vec<Dependency>) -> Vec<String> {
        let name = name_of(home);
        let package = Package { name, home: home.into(), dependencies, roots: vec![] };
        let repository = Repository { packages: vec![package], ..Repository::default() };
        check(&repository).iter().map(ToString::to_string).collect()
    }

    fn on(home: &str) -> Dependency {
        Dependency { home: Some(home.into()), ..outside("inside") }
    }

    fn outside(name: &str) -> Dependency {
        Dependency { name: name.into(), called: name.into(), home: None, dev: false }
    }

    fn in_tests(dependency: Dependency) -> Dependency {
        Dependency { dev: true, ..dependency }
    }

    #[test]
    fn arrows_of_the_table_pass() {
        assert_eq!(findings("protocols/raft", vec![on("core/quorum"), outside("serde")]), [""; 0]);
        assert_eq!(findings("protocols/raft", vec![in_tests(on("drivers/sim"))]), [""; 0]);
    }

    #[test]
    fn every_impure_crate_may_use_the_plumbing() {
        for from in ["drivers/runtime", "services/fs/client", "testkit/network"] {
            assert_eq!(findings(from, vec![on("platform/io"), on("platform/net")]), [""; 0]);
        }
        assert_eq!(findings("drivers/tls", vec![on("platform/io")]), [""; 0]);
        assert_eq!(findings("platform/net", vec![on("drivers/tls")]), [""; 0]);
        for (from, to) in [
            ("protocols/raft", "platform/io"),
            ("services/kv/core", "platform/net"),
            ("drivers/tls", "platform/net"),
            ("platform/net", "drivers/runtime"),
            ("platform/io", "platform/net"),
        ] {
            assert_eq!(findings(from, vec![on(to)]).len(), 1, "{from} -> {to}");
        }
    }

    #[test]
    fn an_unknown_crate_gets_a_hint_where_to_register() {
        let findings = findings("services/kv/nobody", vec![]);
        assert!(findings[0].contains("add it to ALLOWED"), "{findings:?}");
    }

    #[test]
    fn an_arrow_outside_the_table_is_caught() {
        for (from, to) in [
            ("protocols/raft", "drivers/sim"),
            ("protocols/raft", "protocols/paxos"),
            ("services/kv/core", "protocols/raft"),
            ("core/engine", "core/codec"),
            ("drivers/sim", "protocols/raft"),
            ("services/fs/client", "services/fs/server"),
            ("services/fs/server", "services/store/server"),
            ("services/store/client", "services/kv/core"),
            ("platform/http", "services/fs/client"),
        ] {
            assert_eq!(findings(from, vec![on(to)]).len(), 1, "{from} -> {to}");
        }
    }

    #[test]
    fn the_platform_and_the_test_kit_may_depend_on_no_service() {
        for from in ["platform/cluster", "platform/http", "platform/new", "testkit/kit"] {
            for to in ["services/kv/client", "examples/queue"] {
                for to in [on(to), in_tests(on(to))] {
                    assert!(findings(from, vec![to])[0].contains("names no service"), "{from}");
                }
            }
        }
    }

    #[test]
    fn commands_use_the_test_kit_only_behind_their_feature() {
        for (feature, expected) in [("kit", 0), ("default", 1)] {
            let manifest = format!("[lints]\nworkspace = true\n{feature} = [\"dep:inside\"]");
            let mut repository = Repository::of_files(&[("services/fs/cli/Cargo.toml", &manifest)]);
            repository.packages.push(Package {
                name: "synod-fs-cli".into(),
                home: "services/fs/cli".into(),
                dependencies: vec![on("testkit/kit")],
                roots: vec![],
            });
            assert_eq!(check(&repository).len(), expected, "{feature}");
        }
    }

    #[test]
    fn not_even_tests_may_depend_on_an_app() {
        let users = ["apps/synod", "tests/smoke"];
        for (from, _) in ALLOWED.iter().filter(|(from, _)| !users.contains(from)) {
            assert_ne!(findings(from, vec![in_tests(on("apps/synod"))]), [""; 0], "{from}");
        }
    }

    #[test]
    fn a_pure_crate_on_an_impure_outsider_is_caught() {
        assert_eq!(findings("services/kv/core", vec![outside("tokio")]).len(), 1);
        assert_eq!(findings("services/kv/core", vec![in_tests(outside("tempfile"))]), [""; 0]);
        assert_eq!(findings("drivers/runtime", vec![outside("tokio")]), [""; 0]);
    }

    #[test]
    fn a_crate_that_is_not_called_after_its_folder_is_caught() {
        let package = Package {
            name: "raft".into(),
            home: "protocols/raft".into(),
            dependencies: vec![],
            roots: vec![],
        };
        let repository = Repository { packages: vec![package], ..Repository::default() };
        assert!(check(&repository)[0].to_string().contains("call it synod-raft"));
    }

    #[test]
    fn a_crate_without_the_workspace_lints_is_caught() {
        let package = Package {
            name: "synod-raft".into(),
            home: "protocols/raft".into(),
            dependencies: vec![],
            roots: vec![],
        };
        let mut repository = Repository::of_files(&[("protocols/raft/Cargo.toml", "[package]\n")]);
        repository.packages.push(package);
        assert_eq!(check(&repository).len(), 1);
    }
}
