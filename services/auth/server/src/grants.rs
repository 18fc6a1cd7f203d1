//! Refuses grants that can never apply, and reports stored ones that cover more than their path.
//!
//! The node that is asked checks them, not the state machine: logs of earlier releases may hold such grants, and every
//! node must apply those alike.

use synod_error::{ErrorMessage, bail};
use synod_lifecycle::Problem;
use synod_rights::{AUTH, BACKUP, CLUSTER, Kind, Permission, Rights};

/// Built-in services whose requests name no key or path, and so always need a right to the whole service.
const WITHOUT_NAMES: [&str; 3] = [BACKUP, CLUSTER, AUTH];

/// Checks the permissions of one grant. `services` are the names that this program has, if they are known.
pub(crate) fn check(
    permissions: &[Permission],
    services: Option<&[&str]>,
) -> Result<(), ErrorMessage> {
    for Permission { service, prefix, kind } in permissions {
        let service = service.as_str();
        if service == "s3" {
            bail!("buckets are folders: grant a right on fs, such as to /buckets/NAME/");
        }
        if let Some(services) = services.filter(|_| ![BACKUP, CLUSTER, "*"].contains(&service))
            && !services.contains(&service)
        {
            let known = services.join(", ");
            bail!("there is no service {service:?}, but {known}, {BACKUP}, {CLUSTER} and *");
        }
        if !prefix.is_empty() && WITHOUT_NAMES.contains(&service) {
            bail!("rights on {service} cover all of it; leave out the prefix");
        }
        if service == "queue" && prefix == "default" {
            bail!("the default queue needs a right to all queues; leave out the prefix");
        }
        let is_part_of_jobs =
            ["", "builtin", "programs"].contains(&prefix.as_str()) || prefix.starts_with("users/");
        if service == "jobs" && !is_part_of_jobs {
            bail!("a prefix of jobs is builtin, programs, or users/NAME/");
        }
        // `read,write,watch` is a common way to write "all but admin", so one kind that applies is enough.
        let mut same = permissions.iter().filter(|other| other.service == service);
        if !same.any(|other| applies(other.kind, service)) {
            bail!("no request to {service} needs {}", kind.name());
        }
    }
    Ok(())
}

/// The warning about paths that an earlier release has stored without a final slash.
pub(crate) fn covering_siblings(rights: &Rights) -> Option<Problem> {
    let is_wide = |right: &Permission| {
        right.with_whole_path().prefix.strip_suffix('/') == Some(&right.prefix)
    };
    let narrow = |(role, Permission { service, prefix, kind }): (&str, &Permission)| {
        let right = format!("{role} {} {service} '{}'", kind.name(), prefix.replace('\'', "'\\''"));
        format!("`synod roles revoke {right} && synod roles grant {right}`")
    };
    let commands = Vec::from_iter(rights.grants().filter(|(_, right)| is_wide(right)).map(narrow));

    let what = "permissions on paths also cover their siblings, as /shop covers /shopping";
    let advice = "grant the siblings that are needed, and narrow each permission with its command";
    let problem = Problem::warning("grants_cover_siblings", what, advice);
    (!commands.is_empty()).then(|| problem.affecting(commands.len() as u64, commands))
}

fn applies(kind: Kind, service: &str) -> bool {
    match kind {
        _ if service == BACKUP => kind == Kind::Admin,
        Kind::Read | Kind::Admin => true,
        Kind::Write => ![CLUSTER, AUTH].contains(&service),
        Kind::Watch => {
            !WITHOUT_NAMES.contains(&service)
                && !["store", "fs", "cache", "redis", "zookeeper", "tasks", "jobs", "queue"]
                    .contains(&service)
        }
    }
}

#[cfg(test)]
mod tests {
    use synod_consensus::{Index, StateMachine};
    use synod_rights::Command;

    use super::*;

    fn grant(words: &str, services: Option<&[&str]>) -> Result<(), ErrorMessage> {
        let mut words = words.split(' ');
        let [kinds, service, prefix] = [(); 3].map(|()| words.next().unwrap_or_default());
        let permission = |kind: &str| Permission {
            service: service.into(),
            prefix: prefix.into(),
            kind: kind.parse().unwrap(),
        };
        check(&kinds.split(',').map(permission).collect::<Vec<_>>(), services)
    }

    #[test]
    fn a_stored_path_without_a_final_slash_is_reported_with_its_remedy() {
        let mut rights = Rights::default();
        let mut store = |service: &str, prefix: &str| {
            let right =
                Permission { service: service.into(), prefix: prefix.into(), kind: Kind::Read };
            let command = synod_codec::to_vec(&Command::Grant("shop".into(), vec![right]));
            rights.apply(Index(1), &command).unwrap();
            covering_siblings(&rights).map(|problem| problem.affected)
        };
        for (service, prefix) in [("kv", "/a"), ("fs", ""), ("zookeeper", "/"), ("fs", "/a/")] {
            assert_eq!(store(service, prefix), None, "{service} {prefix}");
        }
        let right = "shop read zookeeper '/shop'";
        let remedy = format!("`synod roles revoke {right} && synod roles grant {right}`");
        assert_eq!(store("zookeeper", "/shop"), Some(vec![remedy]));
    }

    #[test]
    fn a_grant_that_can_never_apply_is_refused_with_the_reason() {
        let services = Some(&["kv", "fs", "tasks", "jobs", "queue", "auth"][..]);
        for (words, why) in [
            ("read kvv shop/", "no service \"kvv\", but kv, fs"),
            ("read KV", "no service \"KV\""),
            ("read cluster web", "leave out the prefix"),
            ("write queue default", "leave out the prefix"),
            ("watch queue", "no request to queue needs watch"),
            ("write jobs count", "is builtin, programs, or users/NAME/"),
            ("watch tasks", "no request to tasks needs watch"),
            ("read s3 photos/", "grant a right on fs"),
            ("read backup", "no request to backup needs read"),
            ("watch fs", "no request to fs needs watch"),
            ("write cluster", "no request to cluster needs write"),
        ] {
            assert!(grant(words, services).unwrap_err().to_string().contains(why), "{words}");
        }
        for words in ["watch kv a/", "read,write,watch fs /a/", "admin * a/", "write queue web"] {
            assert_eq!(grant(words, services), Ok(()), "{words}");
        }
        for words in ["write tasks web", "read,write jobs builtin", "read jobs users/ann/"] {
            assert_eq!(grant(words, services), Ok(()), "{words}");
        }
        assert_eq!(grant("read cluster", services), Ok(()));
        assert_eq!(grant("watch mail inbox/", None), Ok(()));
    }
}
