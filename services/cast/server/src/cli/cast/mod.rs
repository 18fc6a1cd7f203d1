//! `synod cast`: sends files to many receivers at once. [`crate::files`] does the transfer;
//! this module parses arguments and prints progress.

mod rate;
mod receive;
mod send;

use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};

use crate::KeyFile;
use crate::files::{Error, Network, StreamError};
use clap::{Args, Subcommand};
use indicatif::{ProgressBar, ProgressStyle};
use synod_cli::access::AccessArgs;
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::output::{escape_for_terminal, start_logging};
use synod_cli::{LogFormat, block_on};

pub use self::receive::ReceiveArgs;
pub use self::send::SendArgs;

/// The templates of the progress bars. The length of a stream is unknown.
const FILES_BAR: &str = "{bar:30} {bytes}/{total_bytes} {binary_bytes_per_sec} {eta} {msg}";
const STREAM_BAR: &str = "{bytes} {binary_bytes_per_sec} {msg}";

const EXAMPLES: &str = "\
Example on one machine (start each receiver in its own terminal, then the sender):
  synod cast receive inbox1
  synod cast receive inbox2
  synod cast send image.iso notes.txt photos/

A stream, from standard input to standard output:
  synod cast receive - | tar x
  tar c . | synod cast send -

Between machines, give --via the machine's own address on the network, and a copy of one key:
  synod key create group.key
  synod cast receive inbox --via 10.0.0.2 --key-file group.key      # on one machine
  synod cast send image.iso --via 10.0.0.1 --key-file group.key     # on another

Where multicast is blocked, give each receiver its own port, and list it with --to:
  synod cast receive inbox --via 10.0.0.2 --key-file group.key --listen 10.0.0.2:7471
  synod cast send image.iso --via 10.0.0.1 --key-file group.key --to 10.0.0.2:7471

An interrupted transfer resumes when the same file is sent again.";

/// The subcommands of `synod cast`.
#[derive(Subcommand, Debug)]
pub enum Cast {
    /// Send files, folders or a stream to all receivers, at the speed of the slowest
    #[command(after_help = EXAMPLES)]
    Send(SendArgs),
    /// Receive files into a folder until stopped, or one stream
    #[command(after_help = EXAMPLES)]
    Receive(ReceiveArgs),
}

/// Options shared by sender and receiver.
#[derive(Args, Debug)]
struct NetworkArgs {
    /// This machine's address on the network to use; the default reaches only this machine, and
    /// any other needs --key-file or --insecure
    #[arg(long, value_name = "ADDRESS", default_value_t = Network::default().via)]
    via: IpAddr,
    /// The multicast address [default: 239.255.77.71:7471, or [ff02::7471]:7471 with IPv6]
    #[arg(long, value_name = "ADDRESS:PORT")]
    group: Option<SocketAddr>,
    /// The group's key, from `synod key create`. It encrypts all traffic, and admits only those who
    /// have it
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,
    #[command(flatten)]
    access: AccessArgs,
    /// The stream's name; a receiver refuses any other
    #[arg(long, value_name = "NAME")]
    stream_name: Option<String>,
    /// Print one JSON object per line, for programs
    #[arg(long)]
    json: bool,
}

pub fn run(what: Cast, log_format: LogFormat) -> Result<Exit> {
    start_logging(log_format, "warn")?;
    match what {
        Cast::Send(args) => {
            block_on(send::run(&args)).map_err(|failure| failure.in_json(args.place.json))
        }
        Cast::Receive(args) => {
            block_on(receive::run(&args)).map_err(|failure| failure.in_json(args.prints_json()))
        }
    }
}

impl NetworkArgs {
    fn place(&self) -> Result<Network> {
        let via = self.via;
        let group = self.group.unwrap_or(Network::via(via).group);
        if !group.ip().is_multicast() {
            let what = format!(
                "--group {group} is not a multicast address: these start with 224 to 239, or with ff"
            );
            return Err(Failure::usage(what));
        }
        if group.is_ipv4() != via.is_ipv4() {
            return Err(Failure::usage(format!(
                "--group {group} and --via {via} must both be IPv4 or both IPv6"
            )));
        }
        Ok(Network { group, via })
    }

    /// Reads the key, and installs the rule that applies without one.
    fn key(&self) -> Result<Option<KeyFile>> {
        self.access.install()?;
        self.key_file.as_ref().map(KeyFile::open).transpose().map_err(Failure::usage)
    }
}

/// Whether a path means standard input or output.
fn is_stream(path: &Path) -> bool {
    path.as_os_str() == "-"
}

/// A progress bar of bytes, hidden if `is_quiet` is set.
fn bar(template: &str, is_quiet: bool) -> ProgressBar {
    if is_quiet {
        return ProgressBar::hidden();
    }
    let style = ProgressStyle::with_template(template).expect("the template is valid");
    ProgressBar::new(0).with_style(style)
}

/// Text from the network, made safe for a terminal.
fn shown(text: &str) -> String {
    String::from_utf8_lossy(&escape_for_terminal(text.as_bytes())).into_owned()
}

fn stream_failure(error: StreamError) -> Failure {
    match error {
        StreamError::Transfer(error) => failure(error),
        StreamError::Unsupported(_) => Failure::usage(error),
        _ => Failure::new(Exit::NotDone, error),
    }
}

fn failure(error: Error) -> Failure {
    let exit = match &error {
        Error::File { .. } | Error::Twice(_) | Error::TooMuch => Exit::Usage,
        Error::Nobody { .. } => Exit::Unreachable,
        Error::Stopped => Exit::NotDone,
        Error::Join { .. } | Error::Listen { .. } => Exit::Address,
        Error::Folder { .. } => Exit::Data,
        Error::Io(error) if error.kind() == ErrorKind::InvalidInput => Exit::Usage,
        Error::Io(_) => Exit::Fatal,
    };
    Failure::new(exit, error)
}
