//! The checks with which etcd refuses a start, where no other part of the command line needs them.

use std::net::SocketAddr;
use std::path::Path;

use synod_cluster::directory::Layout;
use synod_error::{ErrorMessage, bail};

use super::flags::Flags;

const LISTENERS: [&str; 4] =
    ["listen-client-urls", "listen-client-http-urls", "listen-peer-urls", "listen-metrics-urls"];

/// Adds its refusals to `flags`.
pub(super) fn run(flags: &mut Flags, data_dir: &Path) {
    let layout = Layout::of(data_dir);
    flags.check(combinations);
    if layout != Some(Layout::Member) {
        flags.check(|flags| directories(flags, data_dir, layout));
    }
}

fn combinations(flags: &mut Flags) -> Result<(), ErrorMessage> {
    for name in LISTENERS {
        let is_name = |address: &str| {
            !address.starts_with("localhost:") && address.parse::<SocketAddr>().is_err()
        };
        if let Some(url) = flags.urls(name)?.into_iter().flatten().find(|url| is_name(&url.address))
        {
            flags.refuse(format!("{} has {url}, and needs an IP address", flags.source(name)));
        }
    }

    let rules = [
        (
            flags.is_on("enable-lease-checkpoint-persist")
                && !flags.is_on("enable-lease-checkpoint"),
            "--enable-lease-checkpoint-persist needs --enable-lease-checkpoint",
        ),
        (
            flags.duration("compact-hash-check-time")?.is_some_and(|time| time.is_zero()),
            "--compact-hash-check-time must be above 0",
        ),
        (
            flags.text("tls-min-version") == Some("TLS1.3")
                && flags.text("cipher-suites").is_some(),
            "--cipher-suites has no effect with --tls-min-version TLS1.3",
        ),
    ];
    for (_, rule) in rules.into_iter().filter(|(is_broken, _)| *is_broken) {
        flags.refuse(rule.into());
    }
    Ok(())
}

/// Finds the remains of an etcd beside which synod would found an empty cluster.
fn directories(flags: &Flags, data_dir: &Path, layout: Option<Layout>) -> Result<(), ErrorMessage> {
    if data_dir.join("proxy").exists() {
        bail!("{} is that of a proxy of etcd's v2 API", data_dir.display());
    }
    let Some(wal_dir) = flags.text("wal-dir").filter(|_| layout.is_none()) else { return Ok(()) };
    let mut files = std::fs::read_dir(wal_dir).into_iter().flatten().flatten();
    if files.any(|file| file.path().extension().is_some_and(|ending| ending == "wal")) {
        bail!(
            "{wal_dir} has etcd's log, but {} has no database: mount its volume, or empty --wal-dir \
             to start without that data",
            data_dir.display()
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::super::{Settings, tls};
    use super::*;

    /// Reads flags, variables that begin with `ETCD_`, or a file of YAML. `DIR` holds these `files`.
    fn read(input: &str, files: &str) -> Flags {
        let dir = tempfile::tempdir().unwrap();
        for file in files.split_whitespace().map(|name| dir.path().join(name)) {
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, "").unwrap();
        }
        fs::write(dir.path().join("yaml"), input).unwrap();
        let words = if input.contains(": ") { "--config-file=DIR/yaml" } else { input };
        let words = words.replace("DIR", dir.path().to_str().unwrap());
        let (variables, args): (Vec<_>, Vec<_>) =
            words.split_whitespace().map(String::from).partition(|word| word.starts_with("ETCD_"));
        let variables = variables.iter().filter_map(|word| word.split_once('='));

        let mut flags =
            Flags::parse(&args, variables.map(|(name, value)| (name.into(), value.into())));
        Settings::of(&mut flags);
        flags.check(tls::check);
        run(&mut flags, &dir.path().join("data"));
        flags
    }

    #[test]
    fn a_first_start_and_a_restart_are_refused_where_etcd_refuses_them() {
        for (input, words) in [
            ("--listen-client-urls=http://db:2379", "needs an IP address"),
            ("--experimental-enable-lease-checkpoint-persist", "needs --enable-lease"),
            ("--experimental-compact-hash-check-time=0s", "above 0"),
            ("--tls-min-version=TLS1.3 --cipher-suites=TLS_AES_128_GCM_SHA256", "no effect"),
            ("--auto-compaction-retention=1d", "a duration in h"),
            ("--quota-backend-bytes=", "needs a value"),
            ("force-new-cluster: 1", "without quotes"),
            ("force-new-cluster: 'true'", "without quotes"),
            ("force-new-cluster: \"yes\"", "without quotes"),
            ("peer-transport-security: {Client-Cert-Auth: 'Off'}", "without quotes"),
            ("{name: &word 'on', enable-pprof: *word}", "without quotes"),
            ("--client-cert-auth=", "true or false"),
            ("--client-cert-auth=yes", "true or false"),
            ("--client-cert-auth false", "is not a flag"),
            ("--Client-Cert-Auth", "not a flag of etcd"),
            ("ETCD_force_new_cluster=true", "write ETCD_FORCE_NEW_CLUSTER"),
            ("ETCD_NAME=a --name=a", "both"),
            ("<<: {client-transport-security: {client-cert-auth: true}}", "merged keys"),
            ("client-transport-security: {<<: {client-cert-auth: true}}", "merged keys"),
            ("--initial-cluster-state=Existing", "one of"),
            ("--auto-compaction-mode=daily", "one of"),
            ("--heartbeat-interval=0", "above 0"),
            ("--election-timeout=50001", "at most 50000"),
            ("--tls-min-version=TLS1.3 --tls-max-version=TLS1.2", "is above"),
            ("--auth-token=other", "simple or jwt"),
            ("--host-whitelist=db", "not supported"),
        ] {
            for files in ["", "data/synod-members.json"] {
                let refusal = read(input, files).verdict().unwrap_err().to_string();
                assert!(refusal.contains(words), "{input}: {refusal}");
            }
        }
    }

    #[test]
    fn the_keys_of_the_file_count_in_any_case() {
        let flags = read("Client-Transport-Security: {Client-Cert-Auth: Yes}", "");
        assert!(flags.verdict().is_ok() && flags.is_on("client-cert-auth"));
    }

    #[test]
    fn a_quoted_yes_is_a_text() {
        assert!(read("{name: 'yes', enable-pprof: no}", "").verdict().is_ok());
    }

    #[test]
    fn no_empty_cluster_is_founded_beside_the_remains_of_etcd() {
        for (files, is_refused) in [
            ("wal/0-0.wal", true),
            ("data/proxy/cluster", true),
            ("wal/0.tmp", false),
            ("wal/0-0.wal data/member/snap/db", false),
            ("wal/0-0.wal data/synod-members.json", false),
        ] {
            assert_eq!(read("--wal-dir=DIR/wal", files).verdict().is_err(), is_refused, "{files}");
        }
    }
}
