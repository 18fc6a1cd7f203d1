//! `synod cast receive`.

use std::fs::File;
use std::io::IsTerminal;
use std::net::SocketAddr;
use std::os::fd::AsFd;
use std::path::PathBuf;

use crate::files::{self, Arrival, Network, ReceiveOptions, Receiving};
use clap::Args;
use indicatif::ProgressBar;
use serde_json::json;
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::interrupt::Stop;
use synod_cli::output::{cannot_start, counted, print_json};
use synod_cli::{note, outln};
use synod_io::size;

use super::{FILES_BAR, NetworkArgs, STREAM_BAR, bar, failure, is_stream, shown, stream_failure};

/// The arguments of `synod cast receive`.
#[derive(Args, Debug)]
pub struct ReceiveArgs {
    /// The destination folder, or - for one stream on standard output. A missing folder is created
    dir: PathBuf,
    /// Stop after one sender has sent everything
    #[arg(long)]
    once: bool,
    /// The name that the sender shows for this receiver [default: host name and folder]
    #[arg(long)]
    name: Option<String>,
    /// The address for senders that use --to [default: any free port]
    #[arg(long, value_name = "ADDRESS:PORT")]
    listen: Option<SocketAddr>,
    /// Sync each file to disk before it gets its final name [default]
    #[arg(long)]
    sync: bool,
    /// Do not wait for the disk. Small files arrive faster, but a power cut can empty them later
    #[arg(long, conflicts_with = "sync")]
    no_sync: bool,
    /// Send nothing, and take only --one-way transfers
    #[arg(long)]
    silent: bool,
    /// Drop this share of incoming datagrams, for testing. From 0 to less than 1
    #[arg(long, value_name = "RATE", default_value_t = 0.0)]
    drop_rate: f64,
    #[command(flatten)]
    place: NetworkArgs,
}

impl ReceiveArgs {
    /// Whether events and errors are printed as JSON. They must never end up in a stream.
    pub(super) fn prints_json(&self) -> bool {
        self.place.json && !is_stream(&self.dir)
    }
}

pub(super) async fn run(args: &ReceiveArgs) -> Result<Exit> {
    if !(0.0..1.0).contains(&args.drop_rate) {
        return Err(Failure::usage("--drop-rate must be from 0 to less than 1"));
    }
    let config = Receiving {
        dir: args.dir.clone(),
        place: args.place.place()?,
        listen: args.listen,
        name: args.name.clone().unwrap_or_else(|| name_of(args)),
        is_once: args.once,
        // The sender reports success when the receivers do, and its user may then delete the source.
        // A stream has no file to sync, so it refuses the flag.
        is_synced: if is_stream(&args.dir) { args.sync } else { !args.no_sync },
        drop_per_million: (args.drop_rate * 1e6) as u32,
    };
    let options = ReceiveOptions {
        is_silent: args.silent,
        stream_name: args.place.stream_name.clone(),
        key: args.place.key()?,
    };

    if !is_stream(&args.dir) {
        return receive_files(&config, &options, args.place.json).await;
    }
    if args.place.json {
        return Err(Failure::usage(
            "--json cannot be used with -, because the stream goes to standard output",
        ));
    }
    receive_stream(&Receiving { dir: PathBuf::new(), is_once: true, ..config }, &options).await
}

async fn receive_stream(config: &Receiving, options: &ReceiveOptions) -> Result<Exit> {
    let stdout = std::io::stdout();
    if stdout.is_terminal() {
        return Err(Failure::usage(
            "standard output is a terminal: redirect it to a file or a program",
        ));
    }
    // Rust's own handle would search the stream for line ends, and hold its lock while blocked.
    let output = stdout.as_fd().try_clone_to_owned().map_err(|error| cannot_start(&error))?;

    let (mut stop, bar) = (Stop::listen()?, bar(STREAM_BAR, false));
    let Network { group, via } = config.place;
    note!("receiving a stream from the group {group}, via {via}");
    let on_progress = |bytes| bar.set_position(bytes);
    let received =
        files::receive_stream(config, options, File::from(output), stop.requested(), on_progress)
            .await;
    bar.finish_and_clear();
    note!("the stream is whole: {}", size::format(received.map_err(stream_failure)?));
    Ok(Exit::Done)
}

async fn receive_files(config: &Receiving, options: &ReceiveOptions, json: bool) -> Result<Exit> {
    let (mut stop, bar) = (Stop::listen()?, bar(FILES_BAR, json));
    if !json {
        let Network { group, via } = config.place;
        note!("receiving into {} from the group {group}, via {via}", config.dir.display());
    }
    let (mut has_failed, mut has_ended) = (false, false);
    let ended = files::receive(config, options, stop.requested(), |arrival| {
        has_failed |=
            matches!(arrival, Arrival::Failed { .. } | Arrival::Ended { failed: 1.., .. });
        has_ended |= matches!(arrival, Arrival::Ended { .. });
        if json { print_json(&arrival_as_json(&arrival)) } else { show_arrival(&arrival, &bar) }
    });
    ended.await.map_err(failure)?;
    if config.is_once && !has_ended {
        let what =
            "stopped before all files had arrived; the next send resumes files of at least 1 MiB";
        return Err(Failure::new(Exit::NotDone, what));
    }
    Ok(if has_failed && config.is_once { Exit::NotDone } else { Exit::Done })
}

fn name_of(args: &ReceiveArgs) -> String {
    format!("{}:{}", synod_io::host::name(), args.dir.display())
}

fn show_arrival(arrival: &Arrival, bar: &ProgressBar) {
    match arrival {
        Arrival::Begun { files, bytes, from } => {
            bar.reset();
            bar.set_length(*bytes);
            bar.set_message(format!("{} from {from}", counted(files, "file")));
        }
        Arrival::Progress(part) => bar.set_position(bar.length().unwrap_or(0) * part / 1_000),
        Arrival::Whole { name, bytes } => {
            bar.suspend(|| outln!("{} {}", shown(name), size::format(*bytes)));
        }
        Arrival::Failed { name, why } => {
            bar.suspend(|| note!("{} failed: {}", shown(name), shown(why)));
        }
        Arrival::Ended { whole, failed } => {
            let seconds = bar.elapsed().as_secs_f64();
            bar.finish_and_clear();
            note!(
                "{} arrived whole, {failed} failed; it took {seconds:.2} s",
                counted(whole, "file")
            );
        }
        Arrival::Broken => {
            bar.finish_and_clear();
            note!(
                "the sender has gone, and files are missing; the next send resumes those of at least 1 MiB"
            );
        }
    }
}

fn arrival_as_json(arrival: &Arrival) -> serde_json::Value {
    match arrival {
        Arrival::Begun { files, bytes, from } => {
            json!({ "event": "begun", "files": files, "bytes": bytes, "from": from.to_string() })
        }
        Arrival::Progress(part) => json!({ "event": "progress", "part": *part as f64 / 1e3 }),
        Arrival::Whole { name, bytes } => json!({ "event": "whole", "name": name, "bytes": bytes }),
        Arrival::Failed { name, why } => json!({ "event": "failed", "name": name, "why": why }),
        Arrival::Ended { whole, failed } => {
            json!({ "event": "ended", "whole": whole, "failed": failed })
        }
        Arrival::Broken => json!({ "event": "broken" }),
    }
}
