//! The metrics that Prometheus's client libraries export for every process. Those that need `/proc` are
//! absent without it.

use std::{fmt, fs};

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use rustix::process::{Resource, getrlimit};
use rustix::time::{ClockId, clock_gettime};

use super::gauge;

/// The unit of times in `/proc`, which is part of Linux's interface.
const TICKS_PER_SECOND: u64 = 100;

#[derive(Debug)]
pub(super) struct Process;

impl Collector for Process {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let used = clock_gettime(ClockId::ProcessCPUTime);
        let (name, help) = ("process_cpu_seconds", "Processor time of the process.");
        let series = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
        ConstCounter::new(used.tv_sec as f64 + used.tv_nsec as f64 / 1e9).encode(series)?;

        let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
        let bytes = |name| field(&status, name).map(|kib| kib << 10);
        let open_files = fs::read_dir("/proc/self/fd").ok().map(|files| files.count() as u64);
        for (name, help, value) in [
            ("process_resident_memory_bytes", "Resident memory.", bytes("VmRSS:")),
            ("process_virtual_memory_bytes", "Mapped memory.", bytes("VmSize:")),
            ("process_open_fds", "Open files.", open_files),
            ("process_max_fds", "The limit on open files.", getrlimit(Resource::Nofile).current),
            ("process_start_time_seconds", "The start, since the Unix epoch.", start_time_s()),
        ] {
            value.map_or(Ok(()), |value| gauge(&mut encoder, name, help, value))?;
        }
        Ok(())
    }
}

/// The first number of the line that starts with `name`.
fn field(text: &str, name: &str) -> Option<u64> {
    text.lines().find_map(|line| line.strip_prefix(name))?.split_whitespace().next()?.parse().ok()
}

fn start_time_s() -> Option<u64> {
    // The start is field 22. Field 2 is the program's name in parentheses, which may contain spaces.
    let stat = fs::read_to_string("/proc/self/stat").ok()?;
    let ticks: u64 = stat.rsplit_once(')')?.1.split_whitespace().nth(19)?.parse().ok()?;
    Some(field(&fs::read_to_string("/proc/stat").ok()?, "btime")? + ticks / TICKS_PER_SECOND)
}
