//! `synod bench fs`: measures the throughput and the metadata operations of a running file system.

use clap::{Args, value_parser};
use serde_json::{Value, json};
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::interrupt::Stop;
use synod_cli::output::{print_json, table};
use synod_cli::target::ClusterArgs;
use synod_cli::{block_on, note, outln};
use synod_fs_client::{Client, Layout, Options, Path};
use synod_io::{random, size};
use synod_kit::bench::report::per_second;
use synod_kit::bench::{failure, servers, spinner};

use super::load::{Files, Phase, failed};

/// The arguments of `synod bench fs`.
#[derive(Args, Clone, Debug)]
#[command(mut_arg("timeout_ms", |timeout| timeout.help("Timeout of each request or piece of a file, in milliseconds [default: 30000]")))]
pub(crate) struct FsArgs {
    #[command(flatten)]
    cluster: ClusterArgs,
    /// Number of large files, all written and then read at the same time
    #[arg(long, default_value_t = 4, value_parser = value_parser!(u64).range(1..=64))]
    files: u64,
    /// Size of each large file
    #[arg(long, default_value = "64M", value_name = "SIZE", value_parser = file_size)]
    file_size: u64,
    /// Number of copies of each file
    #[arg(long, default_value_t = Layout::default().copies, value_parser = value_parser!(u8).range(1..=16))]
    copies: u8,
    /// Number of empty files that are created, looked up, renamed and deleted, and of records of 1 KiB
    /// that are appended. The trash holds 100,000 deletions, and drops its oldest beyond that
    #[arg(long, default_value_t = 5_000, value_parser = value_parser!(u64).range(1..=50_000))]
    operations: u64,
    /// Metadata operations or appends in flight
    #[arg(long, default_value_t = 32, value_parser = value_parser!(u16).range(1..=256))]
    in_flight: u16,
    /// The directory in which the benchmark makes its own, and removes it at the end
    #[arg(long, default_value = "/")]
    dir: Path,
}

pub(super) fn file_size(text: &str) -> std::result::Result<u64, &'static str> {
    let bytes = size::parse(text).ok().filter(|bytes| (1..=1 << 40).contains(bytes));
    bytes.ok_or("expected a size of at most 1024G, such as 64M")
}

pub(crate) fn run(args: &FsArgs) -> Result<Exit> {
    block_on(measure(args)).map_err(|failure| failure.in_json(args.cluster.json))
}

async fn measure(args: &FsArgs) -> Result<Exit> {
    let name = format!("synod-bench-{:08x}", random::u64() as u32);
    let files = Files {
        directory: args.dir.join(&name).map_err(Failure::usage)?,
        layout: Layout { copies: args.copies, ..Layout::default() },
        files: args.files,
        file_bytes: args.file_size,
        operations: args.operations,
        in_flight: args.in_flight.into(),
    };
    let mut options = Options::default();
    if let Some(timeout_ms) = args.cluster.timeout_ms {
        options.timeout_ms = timeout_ms.try_into().unwrap_or(u32::MAX);
    }
    let nodes = servers(&args.cluster.target()?);
    let client =
        Client::new(nodes.into_iter().map(|node| node.http.unwrap_or(node.client)), options);
    client.servers().await.map_err(|error| failure(failed(error)))?;

    let (mut stop, mut phases, spinner) = (Stop::listen()?, Vec::new(), spinner("measuring"));
    let measured = tokio::select! {
        measured = files.run(&client, |phase| phases.push(phase)) => {
            measured.map_err(|error| Failure::new(Exit::NotDone, error))
        }
        () = stop.requested() => Err(Failure::new(Exit::NotDone, "stopped before all phases had ended")),
    };
    spinner.finish_and_clear();
    match args.cluster.json {
        _ if phases.is_empty() => {}
        true => print_json(&as_json(&files, &phases)),
        false => show(&files, &phases),
    }
    if let Err(error) = files.clean_up(&client).await {
        note!("the directory {} may remain: {error}", files.directory);
    }
    measured.map(|()| Exit::Done)
}

fn bytes_per_second(phase: &Phase) -> f64 {
    phase.bytes as f64 / phase.time.as_secs_f64()
}

fn latency_us(phase: &Phase, quantile: f64) -> f64 {
    phase.latencies.value_at_quantile(quantile) as f64 / 1_000.0
}

fn as_json(files: &Files, phases: &[Phase]) -> Value {
    let Files { files, file_bytes, in_flight, layout, .. } = files;
    let report = json!({ "files": files, "file_bytes": file_bytes, "copies": layout.copies, "in_flight": in_flight });
    add_phases(report, phases)
}

pub(super) fn add_phases(mut report: Value, phases: &[Phase]) -> Value {
    for phase in phases {
        report[phase.name] = match phase.bytes {
            0 => json!({
                "requests": phase.latencies.len(),
                "per_second": per_second(&phase.latencies, phase.time),
                "p50_us": latency_us(phase, 0.5),
                "p99_us": latency_us(phase, 0.99),
            }),
            bytes => json!({ "bytes": bytes, "bytes_per_second": bytes_per_second(phase) }),
        };
        report[phase.name]["seconds"] = json!(phase.time.as_secs_f64());
    }
    report
}

fn show(files: &Files, phases: &[Phase]) {
    let Files { files, file_bytes, operations, in_flight, layout, .. } = files;
    outln!(
        "{files} files of {file_bytes} bytes with {} copies; {operations} empty files, {in_flight} in flight",
        layout.copies
    );
    show_phases(phases);
}

pub(super) fn show_phases(phases: &[Phase]) {
    let mut rows = table(&["", "seconds", "MiB per second", "per second", "p50 us", "p99 us"]);
    for phase in phases {
        let figures = match phase.bytes {
            0 => [
                None,
                Some(per_second(&phase.latencies, phase.time)),
                Some(latency_us(phase, 0.5)),
                Some(latency_us(phase, 0.99)),
            ],
            _ => [Some(bytes_per_second(phase) / f64::from(1 << 20)), None, None, None],
        };
        let figures =
            figures.map(|figure| figure.map_or(String::new(), |figure| format!("{figure:.0}")));
        let head = [phase.name.to_owned(), format!("{:.2}", phase.time.as_secs_f64())];
        rows.add_row(head.into_iter().chain(figures));
    }
    outln!("\n{rows}");
}
