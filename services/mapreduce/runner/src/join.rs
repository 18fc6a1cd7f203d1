//! Joins the outputs of a job's last tasks, so that `cat out/*` prints them in order.
//!
//! A shell lists `mr-out-10` before `mr-out-2`. The tasks keep their number, and so their
//! parallelism; only the files that they have written are joined.

use std::fs::File;
use std::io::{self, Read, SeekFrom};
use std::path::PathBuf;
use std::thread;

use crate::plan::Plan;
use crate::remote::Remote;
use crate::sort::sorter::with_suffix;
use crate::{Code, input, store};

/// Maximum number of files whose unpadded numbers list in order.
const MAX_FILES: usize = 10;

/// A file of the result, on this machine or in synod's file system.
#[derive(Clone)]
pub(crate) struct Part {
    pub(crate) path: PathBuf,
    pub(crate) bytes: u64,
}

/// The files to move into the output folder, each with its name there. `outputs` are those of the
/// last phase, by task number. They are not changed, so an interrupted caller can start again.
pub(crate) fn files(plan: &Plan, outputs: &[Part]) -> io::Result<Vec<(Part, String)>> {
    let header = repeated_header(plan);
    // Every file must start with the header, and `cat` must print it once.
    let count = outputs.len().min(if header.is_empty() { MAX_FILES } else { 1 });
    let border = |group: usize| group * outputs.len() / count;
    let groups: Vec<_> = (0..count).map(|at| &outputs[border(at)..border(at + 1)]).collect();

    let is_wanted = count < outputs.len() && is_ordered(plan) && plan.spec.may_join_parts();
    let files = match is_wanted && can_join(plan, &groups)? {
        true => thread::scope(|scope| {
            let threads = groups.iter().map(|group| scope.spawn(|| join(group, &header)));
            let threads: Vec<_> = threads.collect();
            let joined = threads.into_iter().map(|thread| thread.join().expect("no copy panics"));
            joined.collect::<io::Result<_>>()
        })?,
        false => outputs.to_vec(),
    };
    let named = |(part, number): (Part, u32)| {
        plan.spec.part_name(number, part.bytes).map(|name| (part, name))
    };
    Ok(files.into_iter().zip(0..).filter_map(named).collect())
}

/// Whether the outputs continue each other, and the user has not chosen their number.
fn is_ordered(plan: &Plan) -> bool {
    match plan.spec.code {
        _ if plan.spec.output.is_none() || plan.spec.whole_files => false,
        Code::Sort(_) => plan.spec.reduces.is_none(),
        // The outputs of other reduces are sorted each by itself, which a joined file would not be.
        _ => plan.reduces == 0,
    }
}

/// The line that starts every output of a job that prints the records of a table. May be empty.
fn repeated_header(plan: &Plan) -> Vec<u8> {
    let spec = &plan.spec;
    let prints_records = matches!(spec.code, Code::Sort(_) | Code::Grep { .. });
    let table = spec.table.as_ref().filter(|_| prints_records && !spec.json_results);
    let header = table.map(|table| &table.header[..]).filter(|header| !header.is_empty());
    header.map_or(Vec::new(), |header| [header, b"\n"].concat())
}

/// Whether no line would be merged with the first of the next output. A program may also print
/// binary data, to which no line end can be added.
fn can_join(plan: &Plan, groups: &[&[Part]]) -> io::Result<bool> {
    if !plan.has_programs() || plan.spec.has_joinable_compression() {
        return Ok(true);
    }
    let followed = groups.iter().flat_map(|group| &group[..group.len() - 1]);
    for part in followed.filter(|part| part.bytes > 0) {
        // Only an earlier try that has decided against joining moves such an output away.
        if store::find(&part.path)?.is_none() {
            return Ok(false);
        }
        let (mut file, mut last) = (input::open(&part.path)?, [0]);
        file.seek(SeekFrom::Start(part.bytes - 1))?;
        file.read_exact(&mut last)?;
        if last != *b"\n" {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Writes the outputs into one file beside them, with the header once.
fn join(group: &[Part], header: &[u8]) -> io::Result<Part> {
    if let [only] = group {
        return Ok(only.clone());
    }
    let path = with_suffix(&group[0].path, "joined");
    if Remote::named(&path).is_some() {
        let rest = Bodies { parts: group.iter(), header, current: Box::new(io::empty()) };
        store::write(&path, &mut header.chain(rest), true)?;
    } else {
        let mut file = File::create(&path)?;
        io::Write::write_all(&mut file, header)?;
        for part in group {
            // Between two plain files, the kernel makes the copy.
            io::copy(&mut after(header, File::open(&part.path)?)?, &mut file)?;
        }
    }

    let total: u64 = group.iter().map(|part| part.bytes).sum();
    let bytes = total.saturating_sub((header.len() * (group.len() - 1)) as u64);
    // Another worker may have published the file already. The publisher checks its size too.
    if store::find(&path)?.is_some_and(|entry| entry.bytes != bytes) {
        return Err(io::Error::other("an output does not have the size that its task wrote"));
    }
    Ok(Part { path, bytes })
}

/// Moves past the header of an output.
fn after<R: Read>(header: &[u8], mut output: R) -> io::Result<R> {
    let mut start = vec![0; header.len()];
    output.read_exact(&mut start)?;
    (start == header).then_some(output).ok_or(io::Error::other("an output lacks the header"))
}

/// Reads outputs without their headers. Only one is open at a time.
struct Bodies<'a> {
    parts: std::slice::Iter<'a, Part>,
    header: &'a [u8],
    current: Box<dyn Read + Send>,
}

impl Read for Bodies<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        loop {
            let read = self.current.read(out)?;
            if read > 0 || out.is_empty() {
                return Ok(read);
            }
            let Some(part) = self.parts.next() else { return Ok(0) };
            self.current = after(self.header, store::open(&part.path)?)?;
        }
    }
}
