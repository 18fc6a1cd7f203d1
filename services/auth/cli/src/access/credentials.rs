//! `synod access credentials`: everything that an application needs to log in.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use humantime::parse_duration;
use serde_json::json;
use synod_auth_server::folder::{CA, Folder};
use synod_auth_server::secrets::random;
use synod_auth_server::wire::{Access, Directory, key_id};
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::output::print_json;
use synod_cli::{note, outln};
use synod_http::status::Member;
use synod_io::clock;
use synod_rights::{AccessKey, Command, Token};
use synod_tls::address;
use synod_tls::issuing::Key;

use super::date;
use crate::nodes::Nodes;

const CERT: &str = "cert.pem";
const KEY: &str = "cert.key";
const SETTINGS: &str = "settings.sh";

#[derive(Args, Debug)]
pub(super) struct CredentialsArgs {
    /// An existing user
    user: String,
    /// The new folder for the files [default: the user's name]
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// The period of validity
    #[arg(long, default_value = "1year", value_parser = parse_duration)]
    valid: Duration,
}

/// The variables for one kind of client, with a line that says how to use them.
type Section = (&'static str, Vec<(&'static str, String)>);

pub(super) async fn run(
    nodes: &Nodes,
    CredentialsArgs { user, out, valid }: CredentialsArgs,
) -> Result<()> {
    let directory: Directory = nodes.ask("directory", "null").await?;
    let members = nodes.members().await;
    let ports = ports_of(&members).await;
    let dir = out.unwrap_or_else(|| user.clone().into());
    let dir = create_folder(&dir)?;

    let issued = issue(&members, &directory, &dir, &user, valid).await;
    let (id, expires_s) = issued.inspect_err(|_| drop(fs::remove_dir_all(&dir)))?;
    let mut sections = sections(&directory, &ports, &dir);
    if let Some(endpoint) = s3_endpoint(&directory, &ports) {
        let key = AccessKey::new(random());
        let token = Token {
            user: user.clone(),
            name: id.clone(),
            digest: key.digest(),
            expires_s: Some(expires_s),
        };
        members.change(&Command::AddToken(token)).await.map_err(|failure| {
            let what = format!(
                "the certificate in {} works, but it has no key for S3: {}",
                dir.display(),
                failure.what
            );
            Failure::new(Exit::Unknown, what)
        })?;
        sections.push(s3_section(endpoint, key, &dir));
    }

    let script = script(&sections);
    Folder(dir.clone())
        .write(SETTINGS, &script)
        .map_err(|error| Failure::new(Exit::Data, error))?;
    if nodes.json {
        let settings =
            BTreeMap::from_iter(sections.into_iter().flat_map(|(_, variables)| variables));
        print_json(
            &json!({ "id": id, "dir": dir, "expires": date(expires_s), "settings": settings }),
        );
    } else {
        outln!("{}", script.trim_end());
        note!(
            "\nThese settings are in {}, and valid until {}. `synod access revoke {id}` ends them.",
            dir.join(SETTINGS).display(),
            date(expires_s)
        );
    }
    Ok(())
}

/// Returns the full path of a new folder. The files of a running application are never replaced.
fn create_folder(dir: &Path) -> Result<PathBuf> {
    let created = DirBuilder::new().mode(0o700).create(dir).and_then(|()| dir.canonicalize());
    created.map_err(|error| {
        let what = format!(
            "cannot create {}: {error}; name a new folder in --out; nothing was changed",
            dir.display()
        );
        Failure::usage(what)
    })
}

/// Makes a key and its certificate. Returns the key's id, and its expiry in seconds since 1970.
async fn issue(
    nodes: &Nodes,
    directory: &Directory,
    dir: &Path,
    user: &str,
    valid: Duration,
) -> Result<(String, u64)> {
    let failed = |error| Failure::new(Exit::Data, error);
    let key = Key::generate().map_err(failed)?;
    let record = Access::Record { key: key.public(), user: user.into(), valid_s: valid.as_secs() };
    let chain: String = nodes.access(&record).await?;

    // Java reads a key and its certificate from one file, and other clients skip what they do not need.
    let folder = Folder(dir.into());
    for (name, text) in [(KEY, &(key.pem() + &chain)), (CERT, &chain), (CA, &directory.authority)] {
        folder.write(name, text).map_err(failed)?;
    }
    nodes.confirm().await;
    let expires = synod_tls::issuing::first_certificate(&chain).map_err(failed)?.expires;
    Ok((key_id(&key.public()), clock::since_epoch(expires).as_secs()))
}

/// The addresses of the services' ports, by their names.
async fn ports_of(members: &Nodes) -> BTreeMap<String, Vec<String>> {
    let mut ports = BTreeMap::<_, Vec<_>>::new();
    for (address, listed) in members.get_each::<Vec<Member>>("/members").await {
        let Ok(listed) = listed else {
            note!("{address} does not answer, so the lists of addresses lack its services");
            continue;
        };
        for port in listed.into_iter().flat_map(|member| member.ports) {
            ports.entry(port.name).or_default().push(port.address);
        }
    }
    ports
}

fn sections(
    directory: &Directory,
    ports: &BTreeMap<String, Vec<String>>,
    dir: &Path,
) -> Vec<Section> {
    let [ca, cert, key] = [CA, CERT, KEY].map(|name| dir.join(name).display().to_string());
    let files =
        |[a, b, c]: [&'static str; 3]| vec![(a, ca.clone()), (b, cert.clone()), (c, key.clone())];
    let mut sections = vec![(
        "Any client: the authority, the certificate and its key",
        files(["TLS_CA", "TLS_CERT", "TLS_KEY"]),
    )];

    if directory.services.iter().any(|service| service == "etcd") {
        let urls =
            Vec::from_iter(directory.nodes.iter().map(|node| format!("https://{}", node.client)));
        let mut variables = vec![("ETCDCTL_ENDPOINTS", urls.join(","))];
        variables.extend(files(["ETCDCTL_CACERT", "ETCDCTL_CERT", "ETCDCTL_KEY"]));
        sections.push(("etcd: etcdctl get KEY", variables));
    }
    if let Some(hosts) = ports.get("zookeeper client") {
        let flags = format!(
            "-Dzookeeper.client.secure=true -Dzookeeper.clientCnxnSocket=org.apache.zookeeper.ClientCnxnSocketNetty \
             -Dzookeeper.ssl.trustStore.type=PEM -Dzookeeper.ssl.trustStore.location={ca} \
             -Dzookeeper.ssl.keyStore.type=PEM -Dzookeeper.ssl.keyStore.location={key}"
        );
        let variables = vec![("ZOOKEEPER_HOSTS", hosts.join(",")), ("CLIENT_JVMFLAGS", flags)];
        sections.push(("ZooKeeper: zkCli.sh -server $ZOOKEEPER_HOSTS", variables));
    }
    if let Some([first, ..]) = ports.get("redis client").map(Vec::as_slice) {
        let mut variables = vec![("REDIS_URL", format!("rediss://{first}"))];
        variables
            .extend(ports.get("redis sentinel").map(|hosts| ("REDIS_SENTINELS", hosts.join(","))));
        let usage = "Redis: redis-cli -u $REDIS_URL --cacert $TLS_CA --cert $TLS_CERT --key $TLS_KEY\n\
                     # Only the sentinels outlast a node's failure. Ask them for `mymaster`";
        sections.push((usage, variables));
    }
    sections
}

/// A client of S3 takes one endpoint, so a name for all nodes is better than the address of one.
fn s3_endpoint(directory: &Directory, ports: &BTreeMap<String, Vec<String>>) -> Option<String> {
    let first = ports.get("s3 client")?.first()?;
    let is_name = |name: &&String| !name.contains('*') && name.parse::<std::net::IpAddr>().is_err();
    Some(match directory.names.iter().find(is_name) {
        Some(name) => format!(
            "https://{}",
            first.replacen(address::host(first), name, 1).replace(['[', ']'], "")
        ),
        None => format!("https://{first}"),
    })
}

fn s3_section(endpoint: String, key: AccessKey, dir: &Path) -> Section {
    let variables = vec![
        ("AWS_ENDPOINT_URL", endpoint),
        ("AWS_DEFAULT_REGION", "us-east-1".into()),
        ("AWS_CA_BUNDLE", dir.join(CA).display().to_string()),
        ("AWS_ACCESS_KEY_ID", key.id()),
        ("AWS_SECRET_ACCESS_KEY", key.secret()),
    ];
    ("S3: aws s3 ls s3://BUCKET", variables)
}

fn script(sections: &[Section]) -> String {
    let section = |(usage, variables): &Section| {
        let export = |(name, value): &(_, String)| format!("export {name}={}\n", quote(value));
        format!("# {usage}\n{}", String::from_iter(variables.iter().map(export)))
    };
    Vec::from_iter(sections.iter().map(section)).join("\n")
}

/// A value as one word of a shell.
fn quote(value: &str) -> String {
    let is_plain = value.chars().all(|c| c.is_ascii_alphanumeric() || "/:.,_-".contains(c));
    if is_plain { value.into() } else { format!("'{}'", value.replace('\'', r"'\''")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shell_reads_each_setting_as_it_was() {
        let value = "-Da=it's -Db=$HOME `id` \"*\"";
        let script = script(&[("usage", vec![("FLAGS", value.into())])]) + "printenv FLAGS";
        let output = std::process::Command::new("sh").args(["-c", &script]).output().unwrap();
        assert_eq!(String::from_utf8_lossy(&output.stdout), format!("{value}\n"));
    }
}
