//! The command lines of `import` and `export`, and the URL of the other server.

use std::path::{Path, PathBuf};

use clap::{Arg, Args};
use percent_encoding::percent_decode_str;
use synod_cli::moving::MoveArgs;
use synod_error::{Context, ErrorMessage, bail};
use synod_tls::{Connector, Credential, Files, Tls};

#[derive(Args, Debug)]
#[command(mut_arg("replace", merging))]
pub(crate) struct ImportArgs {
    /// The server, or any node of a Redis Cluster: `redis://[[USER]:PASSWORD@]HOST[:PORT][/DATABASE]`,
    /// or `rediss://` for TLS. Without a database, all are copied
    url: String,
    /// Read the source's password from this file
    #[arg(long, value_name = "FILE")]
    source_password_file: Option<PathBuf>,
    /// The source's certificate authority, for `rediss://`
    #[arg(long, value_name = "FILE")]
    source_ca: Option<PathBuf>,
    /// A client certificate for the source
    #[arg(long, value_name = "FILE", requires_all = ["source_ca", "source_key"])]
    source_cert: Option<PathBuf>,
    /// The key of that certificate
    #[arg(long, value_name = "FILE", requires = "source_cert")]
    source_key: Option<PathBuf>,
    #[command(flatten)]
    pub(super) options: MoveArgs,
}

#[derive(Args, Debug)]
#[command(mut_arg("replace", merging))]
pub(crate) struct ExportArgs {
    /// The server: `redis://[[USER]:PASSWORD@]HOST[:PORT][/DATABASE]`, or `rediss://` for TLS.
    /// Without a database, all are copied
    url: String,
    /// Read the target's password from this file
    #[arg(long, value_name = "FILE")]
    target_password_file: Option<PathBuf>,
    /// The target's certificate authority, for `rediss://`
    #[arg(long, value_name = "FILE")]
    target_ca: Option<PathBuf>,
    /// A client certificate for the target
    #[arg(long, value_name = "FILE", requires_all = ["target_ca", "target_key"])]
    target_cert: Option<PathBuf>,
    /// The key of that certificate
    #[arg(long, value_name = "FILE", requires = "target_cert")]
    target_key: Option<PathBuf>,
    #[command(flatten)]
    pub(super) options: MoveArgs,
}

/// Redis has no revisions, so a copy is merged into the target. The other imports replace it whole.
fn merging(replace: Arg) -> Arg {
    replace.help(
        "Copy into databases that have keys, and overwrite those with the same names. Keys that only \
         the target has are reported, and stay",
    )
}

/// A parsed URL. Messages never quote the URL, which may hold a password.
pub(super) struct Address {
    pub server: String,
    pub database: Option<u64>,
    /// The arguments of `AUTH`.
    pub login: Vec<Vec<u8>>,
    pub connector: Connector,
    pub has_certificate: bool,
}

fn is_file(url: &str) -> bool {
    let path = Path::new(url);
    !url.contains("://") && (path.is_file() || path.extension().is_some_and(|end| end == "rdb"))
}

impl ImportArgs {
    pub(super) fn address(&self) -> Result<Address, ErrorMessage> {
        if is_file(&self.url) {
            bail!(
                "the source must be a running server. Load an RDB file into a temporary one with `redis-server --bind \
                 127.0.0.1 --port 6390 --save '' --dir FOLDER --dbfilename FILE`, and import from redis://127.0.0.1:6390"
            );
        }
        let own = self.source_cert.clone().zip(self.source_key.clone());
        let password_file = self.source_password_file.as_deref();
        Address::parse("source", &self.url, password_file, self.source_ca.as_ref(), own)
    }
}

impl ExportArgs {
    pub(super) fn address(&self) -> Result<Address, ErrorMessage> {
        if is_file(&self.url) {
            bail!(
                "the target must be a running server. For an RDB file, export to a temporary Redis, and run SAVE there"
            );
        }
        let own = self.target_cert.clone().zip(self.target_key.clone());
        let password_file = self.target_password_file.as_deref();
        Address::parse("target", &self.url, password_file, self.target_ca.as_ref(), own)
    }
}

impl Address {
    /// `role` is the first word of the flags. `own` is a certificate with its key.
    fn parse(
        role: &str,
        url: &str,
        password_file: Option<&Path>,
        ca: Option<&PathBuf>,
        own: Option<(PathBuf, PathBuf)>,
    ) -> Result<Self, ErrorMessage> {
        let has_certificate = own.is_some();
        let (scheme, rest) = url.trim().split_once("://").unwrap_or_default();
        let connector = match (scheme.to_ascii_lowercase().as_str(), ca) {
            ("redis" | "valkey", None) => Connector::default(),
            ("redis" | "valkey", Some(_)) => bail!("--{role}-ca needs a URL with rediss://"),
            ("rediss" | "valkeys", None) => {
                bail!(
                    "rediss:// needs --{role}-ca; for a public authority, name the system's bundle of certificates"
                );
            }
            ("rediss" | "valkeys", Some(ca)) => {
                let files = Files { own, ..Files::trusting(ca) };
                Connector::new(Tls::client(files).map_err(ErrorMessage::new)?)
            }
            _ => bail!("the {role} must be a URL such as redis://127.0.0.1:6379"),
        };
        let (login, rest) = rest.rsplit_once('@').unwrap_or(("", rest));
        let (server, database) = rest.split_once('/').unwrap_or((rest, ""));
        if server.is_empty() || rest.contains('?') {
            bail!("the {role}'s URL needs a host, and takes no options after `?`");
        }
        let database = Some(database).filter(|text| !text.is_empty()).map(str::parse).transpose();
        let Ok(database) = database else {
            bail!("the database in the {role}'s URL must be a number");
        };

        let decode = |text| Vec::from_iter(percent_decode_str(text));
        let mut login = match (login.split_once(':'), password_file) {
            (Some((_, password)), Some(_)) if !password.is_empty() => {
                bail!("the password is both in the URL and in --{role}-password-file")
            }
            (_, Some(file)) => {
                let text = std::fs::read_to_string(file)
                    .with_context(|| format!("cannot read {}", file.display()))?;
                vec![decode(login.trim_end_matches(':')), Credential::trimmed(&text).into()]
            }
            (Some((user, password)), None) => vec![decode(user), decode(password)],
            // `redis-cli` takes a single word for the password.
            (None, None) => vec![decode(login)],
        };
        login.retain(|word| !word.is_empty());
        let has_port = server.rsplit_once(':').is_some_and(|(_, port)| !port.ends_with(']'));
        let server = if has_port { server.into() } else { format!("{server}:6379") };
        Ok(Self { server, database, login, connector, has_certificate })
    }
}
