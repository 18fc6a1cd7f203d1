//! `synod certs`: a small certificate authority in a directory.

use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use clap::{Args, Subcommand};
use humantime::{format_rfc3339_seconds, parse_duration};
use serde_json::json;
use synod_cli::exit::{Failure, Result};
use synod_cli::outln;
use synod_cli::output::{print_json, table};
use synod_tls::authority::{Authority, CA, Issued, REVOKED, Subject};

/// The arguments of `synod certs`.
#[derive(Args, Debug)]
pub(crate) struct CertsArgs {
    /// The directory of the authority and its certificates
    #[arg(long, global = true, default_value = "certs")]
    dir: PathBuf,
    /// Print JSON, for programs
    #[arg(long, global = true)]
    pub(crate) json: bool,
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand, Debug)]
enum Action {
    /// Create the authority: ca.pem for nodes and clients, revoked.pem for nodes, and the secret ca.key
    Init {
        /// The period of validity
        #[arg(long, default_value = "10years", value_parser = parse_duration)]
        valid: Duration,
    },
    /// Issue or renew the certificate of a node: NAME.pem and NAME.key
    Node {
        /// The base name of the certificate's files
        name: String,
        /// Every name and address by which clients reach it
        #[arg(required = true)]
        hosts: Vec<String>,
        /// The period of validity
        #[arg(long, default_value = "1year", value_parser = parse_duration)]
        valid: Duration,
    },
    /// Issue or renew the certificate of a user: USER.pem and USER.key. The user root may do everything
    Client {
        /// The user that the certificate authenticates
        user: String,
        /// The period of validity
        #[arg(long, default_value = "1year", value_parser = parse_duration)]
        valid: Duration,
    },
    /// Add certificates to revoked.pem, which every node must then get
    Revoke {
        /// A serial number, or a name for all its certificates so far
        which: String,
    },
    /// List the issued certificates and their expiry dates
    List,
}

pub(crate) fn run(CertsArgs { dir, json, action }: &CertsArgs) -> Result<()> {
    let open = || Authority::open(dir).map_err(Failure::usage);
    let issue = |name: &str, subject, valid| {
        let certificate = open()?.issue(name, subject, valid).map_err(Failure::usage)?;
        let [cert, key] = ["pem", "key"].map(|ending| dir.join(format!("{name}.{ending}")));
        let expires = format_rfc3339_seconds(certificate.expires).to_string();
        let text = format!("wrote {} and {}, valid until {expires}", cert.display(), key.display());
        Ok::<_, Failure>((json!({ "cert": cert, "key": key, "expires": expires }), text))
    };
    let (value, text) = match action {
        Action::Init { valid } => {
            synod_auth_server::clock::check().map_err(Failure::usage)?;
            Authority::create(dir, *valid).map_err(Failure::usage)?;
            let text = format!(
                "made an authority in {}; keep ca.key secret, because it can issue a certificate for any user",
                dir.display()
            );
            (json!({ "ca": dir.join(CA) }), text)
        }
        Action::Node { name, hosts, valid } => issue(name, Subject::Node(hosts), *valid)?,
        Action::Client { user, valid } => issue(user, Subject::User, *valid)?,
        Action::Revoke { which } => {
            let (count, list) = (open()?.revoke(which).map_err(Failure::usage)?, dir.join(REVOKED));
            let text = format!(
                "revoked {count}; it takes effect at each node that has the new {}",
                list.display()
            );
            (json!({ "revoked": count, "list": list }), text)
        }
        Action::List => {
            return open()?.issued().map(|issued| list(&issued, *json)).map_err(Failure::usage);
        }
    };
    if *json {
        print_json(&value);
    } else {
        outln!("{text}");
    }
    Ok(())
}

fn list(issued: &[Issued], json: bool) {
    let mut table = table(&["name", "for", "serial", "expires", "state"]);
    for Issued { name, certificate, is_revoked } in issued {
        let (serial, expires) = (
            hex::encode(&certificate.serial),
            format_rfc3339_seconds(certificate.expires).to_string(),
        );
        let owner = if certificate.is_node() { "node" } else { "user" };
        let state = match certificate.warning() {
            _ if *is_revoked => "revoked",
            Some(_) if certificate.expires < SystemTime::now() => "expired",
            Some(_) => "expires soon",
            None => "valid",
        };
        if json {
            print_json(
                &json!({ "name": name, "for": owner, "serial": serial, "expires": expires, "state": state }),
            );
        }
        table.add_row([name, owner, &serial, &expires, state]);
    }
    if !json {
        outln!("{table}");
    }
}
