//! `synod cast send`.

use std::io::IsTerminal;
use std::net::SocketAddr;
use std::num::NonZeroU8;
use std::path::PathBuf;
use std::time::Duration;

use crate::files::{
    self, Error, OneWay, Progress, SendOptions, Sending, StreamError, StreamProgress, Summary,
};
use clap::builder::TypedValueParser;
use clap::{Args, value_parser};
use indicatif::ProgressBar;
use serde_json::json;
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::interrupt::Stop;
use synod_cli::outln;
use synod_cli::output::{counted, print_json, table};
use synod_error::ErrorMessage;
use synod_io::{duration, size};

use super::{
    FILES_BAR, NetworkArgs, STREAM_BAR, bar, failure, is_stream, rate, shown, stream_failure,
};

/// The arguments of `synod cast send`.
#[derive(Args, Debug)]
pub struct SendArgs {
    /// The files and folders to send, or - for standard input
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Receivers that multicast does not reach; each must answer within --wait
    #[arg(long, value_name = "ADDRESS:PORT,...", value_delimiter = ',')]
    to: Vec<SocketAddr>,
    /// Start once this number of receivers has joined [default: one, after at least a second]. More
    /// may join later
    #[arg(long, value_name = "N")]
    receivers: Option<usize>,
    /// Maximum time to wait for receivers to join
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = parse_duration)]
    wait: Duration,
    /// Timeout after which a silent receiver is given up
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = parse_duration)]
    patience: Duration,
    /// Drop a receiver that answers, but whose disk or output makes no progress for this long
    /// [default: only warn]
    #[arg(long, value_name = "DURATION", value_parser = duration::parse_nonzero)]
    stall_timeout: Option<Duration>,
    /// Keep permissions exactly, whatever the receiver's umask and files, and modification times
    #[arg(long)]
    preserve: bool,
    /// Maximum rate including headers, such as 500kbit or 1gbit
    #[arg(long, value_name = "RATE", value_parser = rate::parse)]
    rate: Option<u64>,
    /// The sender's UDP port, to which receivers reply [default: any free port]
    #[arg(long, value_name = "PORT", value_parser = value_parser!(u16).range(1..))]
    port: Option<u16>,
    /// The hop limit (TTL) of multicast datagrams. With 1, no router forwards them
    #[arg(long, value_name = "N", default_value_t = NonZeroU8::MIN, value_parser = value_parser!(u8).range(1..=255).try_map(NonZeroU8::try_from))]
    hops: NonZeroU8,
    /// Send at --rate without waiting for replies, for receivers that cannot answer
    #[arg(long, requires = "rate", conflicts_with_all = ["receivers", "wait", "patience", "stall_timeout"])]
    one_way: bool,
    /// The error correction that --one-way adds, up to 100 per cent [default: 20]
    #[arg(long, value_name = "PERCENT", requires = "one_way", value_parser = value_parser!(u32).range(..=100))]
    parity: Option<u32>,
    /// The number of times that --one-way sends everything [default: 1]
    #[arg(long, value_name = "N", requires = "one_way", value_parser = value_parser!(u32).range(1..))]
    rounds: Option<u32>,
    /// Slow --one-way down until its parity outlasts an outage this long [default: 400ms, if that
    /// adds at most 3s]
    #[arg(long, value_name = "DURATION", requires = "one_way", value_parser = duration::parse)]
    outage: Option<Duration>,
    #[command(flatten)]
    pub(super) place: NetworkArgs,
}

/// Parses a duration. A bare number is in seconds.
fn parse_duration(text: &str) -> std::result::Result<Duration, ErrorMessage> {
    Ok(text.parse().map(Duration::from_secs).or_else(|_| duration::parse(text))?)
}

pub(super) async fn run(args: &SendArgs) -> Result<Exit> {
    let is_stream = matches!(&args.files[..], [only] if is_stream(only));
    if !is_stream && args.files.iter().any(|path| super::is_stream(path)) {
        return Err(Failure::usage("standard input (-) cannot be sent together with files"));
    }
    let config = Sending {
        files: if is_stream { Vec::new() } else { args.files.clone() },
        place: args.place.place()?,
        to: args.to.clone(),
        receivers: args.receivers.unwrap_or(0),
        wait: args.wait,
        receiver_timeout: args.patience,
    };
    let (options, json) = (args.options()?, args.place.json);

    let bar = bar(if is_stream { STREAM_BAR } else { FILES_BAR }, json);
    let summary = match is_stream {
        true => send_stream(&config, &options, &bar, json).await,
        false => send_files(&config, &options, &bar, json).await,
    };
    bar.finish_and_clear();
    let summary = summary.map_err(|failure| hint(failure, &config))?;

    if json {
        print_json(&as_json(&summary));
    } else {
        show(&summary, is_stream);
    }
    let is_done = summary.receivers.iter().all(|receiver| receiver.outcome.is_ok());
    Ok(if is_done { Exit::Done } else { Exit::NotDone })
}

impl SendArgs {
    fn options(&self) -> Result<SendOptions> {
        let mut one_way = OneWay::default();
        one_way.parity_percent = self.parity.unwrap_or(one_way.parity_percent);
        one_way.rounds = self.rounds.unwrap_or(one_way.rounds);
        one_way.outage = self.outage;

        Ok(SendOptions {
            preserves_attributes: self.preserve,
            port: self.port.unwrap_or(0),
            hops: self.hops,
            stall_timeout: self.stall_timeout,
            rate_bits_per_second: self.rate,
            one_way: self.one_way.then_some(one_way),
            stream_name: self.place.stream_name.clone(),
            key: self.place.key()?,
        })
    }
}

async fn send_files(
    config: &Sending,
    options: &SendOptions,
    bar: &ProgressBar,
    json: bool,
) -> Result<Summary> {
    let mut stop = Stop::listen()?;
    let is_one_way = options.one_way.is_some();
    let mut has_begun = false;
    let summary = files::send(config, options, stop.requested(), |progress| match progress {
        Progress::Calls { files, bytes } => {
            bar.set_length(bytes);
            bar.set_message(format!("{}, looking for receivers", counted(files, "file")));
        }
        Progress::Joined { name, address } => joined(&name, address, json),
        Progress::Sent { least, receivers } => {
            has_begun = true;
            bar.set_position(bar.length().unwrap_or(0) * least / 1_000);
            bar.set_message(if is_one_way {
                "one way".into()
            } else {
                counted(receivers, "receiver")
            });
        }
    });
    summary.await.map_err(|error| match error {
        // The exit code for bad usage would promise that no receiver was changed.
        Error::File { .. } if has_begun => {
            let what = format!(
                "{error}; the transfer ended at this file. Receivers keep the earlier files that \
                 arrived whole: send again for the rest"
            );
            Failure::new(Exit::NotDone, what)
        }
        _ => send_failure(error, config),
    })
}

async fn send_stream(
    config: &Sending,
    options: &SendOptions,
    bar: &ProgressBar,
    json: bool,
) -> Result<Summary> {
    let mut stop = Stop::listen()?;
    bar.set_message("looking for receivers");
    let on_event = |progress| match progress {
        StreamProgress::Joined { name, address } => joined(&name, address, json),
        StreamProgress::Sent { bytes, receivers } => {
            bar.set_position(bytes);
            bar.set_message(counted(receivers, "receiver"));
        }
    };
    let summary = files::send_stream(config, options, std::io::stdin(), stop.requested(), on_event);
    summary.await.map_err(|error| match error {
        StreamError::Transfer(error) => send_failure(error, config),
        error => stream_failure(error),
    })
}

/// Like `failure`, but names the expected number of receivers, which the error does not carry.
fn send_failure(error: Error, config: &Sending) -> Failure {
    match (error, config.receivers) {
        (Error::Nobody { found, refused }, expected @ 1..) => {
            let cause = refused.map_or_else(String::new, |error| format!(": {error}"));
            let what = format!("{found} of {expected} expected receivers were found{cause}");
            Failure::new(Exit::Unreachable, what)
        }
        (error, _) => failure(error),
    }
}

fn joined(name: &str, address: SocketAddr, json: bool) {
    if json {
        print_json(&json!({ "event": "joined", "name": name, "address": address.to_string() }));
    }
}

/// Adds a hint if no receiver was found on loopback.
fn hint(mut failure: Failure, config: &Sending) -> Failure {
    if failure.exit == Exit::Unreachable && config.place.via.is_loopback() {
        let target = if config.files.is_empty() { "-" } else { "DIR" };
        failure.what += &format!(
            "; `synod cast receive {target}` starts one here, and --via reaches other machines"
        );
    }
    failure
}

fn per_second(bytes: u64, elapsed: Duration) -> u64 {
    (bytes as f64 / elapsed.as_secs_f64().max(1e-6)) as u64
}

fn show(summary: &Summary, is_stream: bool) {
    let Summary { files, bytes, sent_bytes, elapsed, receivers } = summary;
    let what = if is_stream { "a stream".to_owned() } else { counted(files, "file") };
    let (seconds, rate) = (elapsed.as_secs_f64(), size::format(per_second(*bytes, *elapsed)));
    let (bytes, sent) = (size::format(*bytes), size::format(*sent_bytes));
    if receivers.is_empty() {
        outln!("{what}, {bytes} in {seconds:.2} s; {sent} were sent");
        return outln!("a one-way transfer is not confirmed: see each receiver's result");
    }

    // Scripts may look for the headings in capitals.
    let mut rows = table(&if std::io::stdout().is_terminal() {
        ["receiver", "address", "time", "lost on the way", "result"]
    } else {
        ["RECEIVER", "ADDRESS", "TIME", "LOST ON THE WAY", "RESULT"]
    });
    for receiver in receivers {
        let result = receiver.outcome.as_ref().map_or_else(String::clone, |()| "whole".to_owned());
        rows.add_row([
            shown(&receiver.name),
            receiver.address.to_string(),
            format!("{:.2} s", receiver.elapsed.as_secs_f64()),
            size::format(receiver.repeated_bytes),
            shown(&result),
        ]);
    }
    outln!("{rows}");
    if receivers.iter().any(|receiver| receiver.outcome.is_ok()) {
        outln!("{what}, {bytes} in {seconds:.2} s, {rate}/s to each; {sent} were sent");
    } else {
        outln!("no receiver has everything; {sent} were sent");
    }
}

fn as_json(summary: &Summary) -> serde_json::Value {
    let receivers = summary.receivers.iter().map(|receiver| {
        json!({
            "name": receiver.name,
            "address": receiver.address.to_string(),
            "seconds": receiver.elapsed.as_secs_f64(),
            "lost_bytes": receiver.repeated_bytes,
            "whole": receiver.outcome.is_ok(),
            "why": receiver.outcome.as_ref().err(),
        })
    });
    json!({
        "event": "sent",
        "files": summary.files,
        "bytes": summary.bytes,
        "sent_bytes": summary.sent_bytes,
        "seconds": summary.elapsed.as_secs_f64(),
        "receivers": receivers.collect::<Vec<_>>(),
    })
}
