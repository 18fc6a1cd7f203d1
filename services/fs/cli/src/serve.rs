//! `synod fs serve`: runs a storage node.

use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::path::PathBuf;

use clap::Args;
use serde_json::json;
use synod_cli::access::AccessArgs;
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::interrupt::Stop;
use synod_cli::output::{print_json, start_logging};
use synod_cli::target::Target;
use synod_cli::{LogFormat, block_on, outln};
use synod_cluster::listening::allow_connections;
use synod_cluster::notify;
use synod_fs_server::{StorageError, StorageNode, StorageOptions};
use synod_io::process::die_with_parent;
use synod_io::size;
use synod_tls::{Connector, Files, Mode, Tls};

/// Open files that one disk may need: connections in both directions, and chunks.
const FILES_PER_DISK: u32 = 2_048;

const EXAMPLES: &str = "\
Examples:
  synod fs serve --cluster a:7301,b:7301,c:7301 --disk /mnt/d1 /mnt/d2 --listen 0.0.0.0:7400 --insecure
  SYNOD_CA=ca.pem SYNOD_CERT=store1.pem synod fs serve --cluster a:7301 --disk /mnt/d1 --revoked revoked.pem";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(crate) struct ServeArgs {
    /// An existing directory on each disk
    #[arg(long, required = true, num_args = 1.., value_name = "DIR")]
    disk: Vec<PathBuf>,
    /// The space to offer: a size per disk, or one for each [default: all but the reserve]
    #[arg(long, num_args = 1.., value_name = "SIZE", value_parser = size::parse)]
    capacity: Vec<u64>,
    /// The address of the first disk; the others take the following ports [default: free ports at
    /// the local address that reaches the cluster]
    #[arg(long, value_name = "HOST[:PORT]")]
    listen: Option<String>,
    /// The host at which clients and nodes reach the disks [default: that of --listen]
    #[arg(long, value_name = "HOST", value_parser = parse_host)]
    advertise: Option<String>,
    /// This machine's name; copies go to different machines [default: the advertised host]
    #[arg(long, value_name = "NAME")]
    host: Option<String>,
    /// This machine's rack; copies go to different racks [default: the host]
    #[arg(long, value_name = "NAME")]
    rack: Option<String>,
    /// The space to leave free on each disk [default: 512M]
    #[arg(long, value_name = "SIZE", value_parser = size::parse)]
    reserve: Option<u64>,
    /// The authority's revocation list [default: that of the cluster.toml]
    #[arg(long, value_name = "FILE")]
    revoked: Option<PathBuf>,
    /// With TLS, also serve plain connections as long as the members do
    #[arg(long)]
    accept_plain: bool,
    #[command(flatten)]
    access: AccessArgs,
    /// Only check the flags, the certificate and the directories. Contacts nobody
    #[arg(long)]
    check: bool,
    /// Die with this process, the parent
    #[arg(long, hide = true)]
    parent: Option<u32>,
}

/// Parses a name or an IP address, and removes the brackets of an IPv6 address.
fn parse_host(text: &str) -> std::result::Result<String, &'static str> {
    let host = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(text);
    let is_name_byte = |byte: u8| byte.is_ascii_alphanumeric() || b".-_".contains(&byte);
    match host.parse::<IpAddr>() {
        Ok(ip) if ip.is_unspecified() => Err("others cannot connect to this address"),
        Ok(_) => Ok(host.into()),
        Err(_) if !host.is_empty() && host.bytes().all(is_name_byte) => Ok(host.into()),
        Err(_) => Err("expected a host name or an IP address, without a port"),
    }
}

fn usage(why: impl std::fmt::Display) -> Failure {
    Failure::usage(format!("{why}; nothing was changed"))
}

/// Resolves `HOST[:PORT]`. Also returns the host if it is a name.
fn resolve(listen: &str) -> Result<(SocketAddr, Option<String>)> {
    if let Ok(ip) = listen.trim_matches(['[', ']']).parse() {
        return Ok((SocketAddr::new(ip, 0), None));
    }
    if let Ok(address) = listen.parse() {
        return Ok((address, None));
    }
    let (host, port) = listen.rsplit_once(':').unwrap_or((listen, "0"));
    let (Ok(host), Ok(port)) = (parse_host(host), port.parse::<u16>()) else {
        return Err(usage(format!("--listen {listen:?} is not HOST or HOST:PORT")));
    };
    let address = (&*host, port).to_socket_addrs().ok().and_then(|mut found| found.next());
    let unknown = format!("--listen: the name {host} cannot be resolved; nothing was changed");
    Ok((address.ok_or_else(|| Failure::new(Exit::Address, unknown))?, Some(host)))
}

impl ServeArgs {
    fn options(&self, cluster: Option<String>) -> Result<StorageOptions> {
        let access = self.access.install()?;
        let capacities = match self.capacity[..] {
            [] | [_] => vec![self.capacity.first().copied(); self.disk.len()],
            ref sizes if sizes.len() == self.disk.len() => {
                sizes.iter().copied().map(Some).collect()
            }
            _ => return Err(usage("give --capacity once, or once for each disk")),
        };
        let (listen, name) = self.listen.as_deref().map(resolve).transpose()?.unzip();
        let target = Target::named(cluster)?;
        let mut options = StorageOptions::default();
        options.disks = self.disk.iter().cloned().zip(capacities).collect();
        (options.listen, options.advertise) = (listen, self.advertise.clone().or(name.flatten()));
        (options.host, options.rack) = (self.host.clone(), self.rack.clone());
        (options.reserve_bytes, options.tls) = (self.reserve, self.tls(&target)?);
        options.cluster = target.options.cluster;
        options.members = target.http_addresses()?;
        options.check().map_err(|error| failure(&error))?;
        if options.tls.is_none() {
            access.check_cluster(&options.members).map_err(usage)?;
        }
        Ok(options)
    }

    /// Loads the client's certificate as that of a node, and installs it for all connections.
    fn tls(&self, target: &Target) -> Result<Option<Tls>> {
        let variables = Connector::current().environment();
        let file =
            |name| variables.iter().find(|(key, _)| *key == name).map(|(_, path)| path.clone());
        let Some(ca) = file("SYNOD_CA") else {
            return match self.accept_plain || self.revoked.is_some() {
                true => {
                    Err(usage("--accept-plain and --revoked need TLS: set SYNOD_CA and SYNOD_CERT"))
                }
                false => Ok(None),
            };
        };
        let listed = || target.cluster.as_ref()?.tls.as_ref()?.revoked.clone();
        let own = file("SYNOD_CERT").zip(file("SYNOD_KEY"));
        let files = Files { ca, own, revoked: self.revoked.clone().or_else(listed) };
        let mode = if self.accept_plain { Mode::Accept } else { Mode::Require };
        let tls = Tls::node(files, mode).map_err(|error| {
            usage(format!("{error}; a storage node needs a node's certificate in SYNOD_CERT"))
        })?;
        Connector::new(tls.clone()).install();
        Ok(Some(tls))
    }
}

fn failure(error: &StorageError) -> Failure {
    let exit = match error {
        StorageError::Options(_) => Exit::Usage,
        StorageError::Address(_) => Exit::Address,
        StorageError::Disks(_) => Exit::Data,
        _ => Exit::Fatal,
    };
    Failure::new(exit, error)
}

/// `has_timeout` is true if the global `--timeout-ms` was given.
pub(crate) fn run(
    args: &ServeArgs,
    cluster: Option<String>,
    has_timeout: bool,
    json: bool,
    log_format: LogFormat,
) -> Result<Exit> {
    if has_timeout {
        return Err(usage("a storage node waits for its cluster, so it takes no --timeout-ms"));
    }
    let options = args.options(cluster)?;
    if args.check {
        return check(&options, json);
    }
    if json {
        return Err(usage("--json needs --check; for a log in JSON, use --log-format json"));
    }
    if let Some(parent) = args.parent {
        die_with_parent(parent).map_err(|error| Failure::new(Exit::Fatal, error))?;
    }
    start_logging(log_format, "info")?;
    allow_connections(FILES_PER_DISK * options.disks.len() as u32);
    block_on(async {
        let mut stop = Stop::listen()?;
        let node = StorageNode::start(options).map_err(|error| failure(&error))?;
        notify::ready();
        let stopped = async {
            stop.requested().await;
            notify::stopping();
        };
        node.run(stopped).await.map(|()| Exit::Done).map_err(|error| failure(&error))
    })
}

fn check(options: &StorageOptions, json: bool) -> Result<Exit> {
    let (mut disks, mut unusable) = (Vec::new(), Vec::new());
    for (dir, _) in &options.disks {
        match StorageNode::inspect(dir) {
            Ok(owner) => disks.push((dir.display().to_string(), owner)),
            Err(why) => unusable.push(why),
        }
    }
    if !unusable.is_empty() {
        return Err(Failure::new(Exit::Data, unusable.join("\n")));
    }
    if json {
        let disks = disks.iter().map(|(dir, owner)| json!({ "dir": dir, "owner": owner }));
        print_json(&json!({ "disks": disks.collect::<Vec<_>>() }));
    } else {
        for (dir, owner) in &disks {
            outln!("{dir}: {}", owner.as_deref().unwrap_or("no owner yet"));
        }
    }
    Ok(Exit::Done)
}
