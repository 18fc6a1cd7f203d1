//! A backup while it is being written: first the replicated states, then the copies of external data.

use std::io;
use std::path::Path;

use indicatif::{ProgressBar, ProgressStyle};
use synod_cli::exit::Failure;
use synod_cli::note;
use synod_error::ErrorMessage;
use synod_http::backup::external::Sink;
use synod_http::backup::format::{Encoder, Manifest, Missing};
use synod_tls::Credential;

use crate::backup::{not_taken, unwritten};
use crate::destination::Destination;
use crate::download::OwnNode;
use crate::external::ServiceCopy;
use crate::saved::Saved;

/// The name of the missing item if a whole service has failed.
const REST: &str = "all remaining data";

/// The options of one backup.
#[derive(Clone, Copy)]
pub(crate) struct Plan<'a> {
    /// The destination, for messages.
    pub(crate) path: &'a Path,
    /// The services whose external data is left out.
    pub(crate) without: &'a [String],
    /// The node that must supply the replicated states.
    pub(crate) node: Option<u64>,
    /// Whether a failed copy makes the backup incomplete, instead of ending it.
    pub(crate) skips_failed_services: bool,
    /// The login for the routes of backups, in place of the connector's.
    pub(crate) login: Option<&'a Credential>,
    /// The node that takes the backup on its schedule. Its standard error is a log.
    pub(crate) scheduled_by: Option<&'a OwnNode>,
}

impl Plan<'_> {
    pub(crate) fn note(self, remark: &str) {
        match self.scheduled_by.is_some() {
            true => tracing::warn!("backup: {remark}"),
            false => note!("{remark}"),
        }
    }
}

pub(crate) struct Draft {
    manifest: Manifest,
    encoder: Encoder,
    /// The finished copies.
    copies: Vec<ServiceCopy>,
    missing: Vec<Missing>,
    /// Counts the bytes.
    progress: ProgressBar,
}

impl Draft {
    /// Begins with the manifest of a node, and takes on what that leaves out.
    pub(crate) fn begin(
        mut manifest: Manifest,
        plan: Plan<'_>,
        out: &mut Destination,
    ) -> io::Result<Self> {
        let copied = manifest.left_out.extract_if(.., |service| {
            ServiceCopy::named(&service.name).is_some() && !plan.without.contains(&service.name)
        });
        manifest.copied = copied.map(|service| service.name).collect();

        let (encoder, head) = Encoder::new(&manifest);
        let style = ProgressStyle::with_template("{bytes} at {bytes_per_sec}");
        let progress = match plan.scheduled_by.is_some() {
            true => ProgressBar::hidden(),
            false => ProgressBar::no_length().with_style(style.expect("the template is right")),
        };
        let draft = Self { manifest, encoder, copies: Vec::new(), missing: Vec::new(), progress };
        draft.write(&head, out)?;
        Ok(draft)
    }

    /// Whether the manifest lists this service, as included or as left out.
    pub(crate) fn names(&self, service: &str) -> bool {
        let Manifest { services, copied, left_out, .. } = &self.manifest;
        let names = services
            .iter()
            .map(|service| &service.name)
            .chain(left_out.iter().map(|service| &service.name));
        names.chain(copied).any(|name| name == service)
    }

    /// Adds a chunk. `cuts` are those of [`Sink::chunk_in_parts`].
    pub(crate) fn add(
        &mut self,
        service: usize,
        chunk: &[u8],
        cuts: &[usize],
        out: &mut Destination,
    ) -> io::Result<()> {
        let frame = self.encoder.chunk(service as u32, chunk);
        let header_bytes = frame.len() - chunk.len();
        let mut start = 0;
        for cut in cuts {
            self.write(&frame[start..header_bytes + cut], out)?;
            start = header_bytes + cut;
        }
        self.write(&frame[start..], out)
    }

    /// The sink for the next service that the manifest lists as copied.
    pub(crate) fn next_copy<'a>(
        &'a mut self,
        plan: Plan<'a>,
        out: &'a mut Destination,
    ) -> Option<CopySink<'a>> {
        let name = self.manifest.copied.get(self.copies.len())?;
        let copy = ServiceCopy::named(name).expect("only known services are listed as copied");
        Some(CopySink { copy, plan, draft: self, out, failure: None })
    }

    pub(crate) fn end(self, out: &mut Destination) -> io::Result<Saved> {
        let Self { manifest, encoder, copies, missing, progress } = self;
        let end = encoder.end();
        out.write(&end)?;
        Ok(Saved { manifest, copies, missing, size_bytes: progress.position() + end.len() as u64 })
    }

    fn write(&self, part: &[u8], out: &mut Destination) -> io::Result<()> {
        self.progress.inc(part.len() as u64);
        out.write(part)
    }
}

/// Adds one service's copy to a backup.
pub(crate) struct CopySink<'a> {
    pub(crate) copy: ServiceCopy,
    plan: Plan<'a>,
    draft: &'a mut Draft,
    out: &'a mut Destination,
    /// Set if the destination failed, rather than the service.
    failure: Option<io::Error>,
}

impl CopySink<'_> {
    /// Ends the copy, given the service's result.
    pub(crate) fn end(mut self, mut copied: Result<(), ErrorMessage>) -> Result<(), Failure> {
        if self.plan.skips_failed_services && self.failure.is_none() {
            copied = copied.or_else(|why| Ok(self.missing(REST, &why.to_string())?));
        }
        if let Some(error) = &self.failure {
            return Err(unwritten(self.plan.path, error));
        }
        let name = self.copy.name;
        self.draft.copies.push(self.copy);
        copied.map_err(|why| not_taken(&format!("{name}: {why} (--without {name} leaves it out)")))
    }
}

impl Sink for CopySink<'_> {
    fn chunk(&mut self, chunk: &[u8]) -> Result<(), String> {
        self.chunk_in_parts(chunk, &[])
    }

    fn chunk_in_parts(&mut self, chunk: &[u8], cuts: &[usize]) -> Result<(), String> {
        self.copy.count(chunk)?;
        let service = self.draft.manifest.services.len() + self.draft.copies.len();

        // Each part costs a write, and only a folder gains anything from them.
        let cuts = if matches!(self.out, Destination::Folder(_)) { cuts } else { &[] };
        let added = self.draft.add(service, chunk, cuts, self.out);
        added.map_err(|error| self.failure.insert(error).to_string())
    }

    fn note(&mut self, remark: &str) {
        self.plan.note(&format!("{}: {remark}", self.copy.name));
    }

    fn missing(&mut self, name: &str, why: &str) -> Result<(), String> {
        let missing = Missing::new(self.copy.name, name, why);
        let frame = self.draft.encoder.missing(&missing);
        self.draft.missing.push(missing);
        let written = self.draft.write(&frame, self.out);
        written.map_err(|error| self.failure.insert(error).to_string())
    }
}
