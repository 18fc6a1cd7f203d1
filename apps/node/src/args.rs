//! The arguments of `synod node`, and the configuration that they select.

use std::path::{Path, PathBuf};

use clap::Args;
use synod_cli::access::AccessArgs;
use synod_cli::exit::{Failure, Result};
use synod_cli::input::read_text;
use synod_cluster::config::{Node, Settings, WITHOUT_FILE};
use synod_engines::EngineName;
use synod_runtime::Founding;

const SETTINGS: &str = "\
Every setting of the file is also a flag and an environment variable:
  [log] heartbeat_ms = 100    --set log.heartbeat_ms=100    SYNOD_NODE_LOG_HEARTBEAT_MS=100
  dir = \"data\"                --dir data                    SYNOD_NODE_DIR=data
Flags override variables, and variables override the file. Unknown settings are refused.

The same command on each of the machines a, b and c:
  synod node --dir data --cluster 541ab5484aa97e54 --hosts a,b,c --services kv,fs \\
    --set tls.ca=ca.pem --set tls.cert=node.pem

Empty nodes wait. For a new cluster, run that command once more with --found, on one machine, before
or after the nodes start. With SYNOD_FOUND_WHEN_EMPTY=true, the empty nodes of a throwaway cluster
found it by themselves, also after they have lost their data.

Without TLS, a node serves only its own user and root, and addresses beyond loopback need --insecure.
That setting and the further users add up from all three sources.";

#[derive(Args, Debug)]
#[command(after_help = SETTINGS)]
pub struct NodeArgs {
    /// The node's configuration file
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// The data directory
    #[arg(long)]
    dir: Option<String>,
    /// The cluster's id, up to 16 hexadecimal digits; choose it once: `openssl rand -hex 8`
    #[arg(long, value_name = "ID")]
    cluster: Option<String>,
    /// All nodes, in the same order on each. A host is `[ID=]HOST[:CLIENT:PEER:HTTP]`; ids count
    /// from 1, and the ports are 7101, 7201 and 7301
    #[arg(long, value_name = "HOST,...")]
    hosts: Option<String>,
    /// This node's id [default: that of the host with this machine's name or address]
    #[arg(long)]
    id: Option<String>,
    /// The services to host, including kv [default: kv]
    #[arg(long, value_name = "NAME,...")]
    services: Option<String>,
    /// Tell this node, which has no data, to found a new cluster, and exit; once, on one node
    #[arg(long, conflicts_with = "join")]
    pub(crate) found: bool,
    /// Wait for `synod members add` instead of a founding
    #[arg(long)]
    join: bool,
    /// The replicated log. With --config, start only if the configuration names this one
    #[arg(long, value_enum)]
    engine: Option<EngineName>,
    #[command(flatten)]
    access: AccessArgs,
    /// Any setting of the file, such as tls.ca=ca.pem or listen.http=0.0.0.0:7301; repeatable
    #[arg(long, value_name = "KEY=VALUE")]
    set: Vec<String>,
    /// Only check the configuration against this machine
    #[cfg(feature = "ops")]
    #[arg(long, conflicts_with = "found")]
    pub(crate) check: bool,
    /// Die with this process, the parent
    #[arg(long, hide = true)]
    pub(crate) parent: Option<i32>,
}

impl NodeArgs {
    /// The name of the configuration in messages.
    pub(crate) fn source(&self) -> &Path {
        self.config.as_deref().unwrap_or(Path::new(WITHOUT_FILE))
    }

    /// Combines the file, the environment and the flags.
    pub(crate) fn load(&self) -> Result<Node> {
        self.access.install()?;
        let text = self.config.as_deref().map(read_text).transpose()?;
        let mut config = self.settings()?.resolve(self.config.as_deref().zip(text.as_deref()))?;
        config.founds_when_empty = Founding::read_variable()
            .map_err(|error| Failure::usage(format!("{error}; nothing was changed")))?;
        match self.engine {
            Some(engine) if engine != config.engine => Err(Failure::usage(format!(
                "{} names the engine {}, not {engine}; nothing was changed; a cluster keeps the \
                 engine that it was created with",
                self.source().display(),
                config.engine
            ))),
            _ => Ok(config),
        }
    }

    fn settings(&self) -> Result<Settings> {
        // The nodes of `synod up` share one environment, so only their files describe them.
        let variables = std::env::vars_os().filter(|_| self.parent.is_none());
        let mut settings = Settings::from_environment(variables)?;
        for assignment in &self.set {
            let (key, value) = assignment.split_once('=').unwrap_or((assignment, ""));
            settings.set(&format!("--set {key}"), key, value)?;
        }
        let engine = self.engine.filter(|_| self.config.is_none());
        let flags = [
            ("dir", self.dir.as_deref()),
            ("cluster", self.cluster.as_deref()),
            ("hosts", self.hosts.as_deref()),
            ("id", self.id.as_deref()),
            ("services", self.services.as_deref()),
            ("join", self.join.then_some("true")),
            ("engine", engine.map(EngineName::name)),
        ];
        for (key, value) in flags {
            if let Some(value) = value {
                settings.set(&format!("--{key}"), key, value)?;
            }
        }
        Ok(settings)
    }
}
