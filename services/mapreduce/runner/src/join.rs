//! Joins the outputs of a job's last tasks, so that `cat out/*` prints them in order.
//!
//! A shell lists `mr-out-10` before `mr-out-2`. The tasks keep their number, and so their
//! parallelism; only the files that they have written are joined.

use std::collections::BTreeSet;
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
/// Length of the end of an output that shows whether it is text.
const TAIL_BYTES: u64 = 256;

/// The outputs that get a line end, so that their last line is not merged with the next output.
type Unended = BTreeSet<PathBuf>;

/// A file of the result, on this machine or in synod's file system.
#[derive(Clone)]
pub(crate) struct JoinedFile {
    pub(crate) path: PathBuf,
    pub(crate) bytes: u64,
}

/// The files to move into the output folder, each with its name there. `outputs` are those of the
/// last phase, by task number. They are not changed, so an interrupted caller can start again.
pub(crate) fn files(plan: &Plan, outputs: &[JoinedFile]) -> io::Result<Vec<(JoinedFile, String)>> {
    let header = repeated_header(plan);
    // Every file must start with the header, and `cat` must print it once.
    let count = outputs.len().min(if header.is_empty() { MAX_FILES } else { 1 });
    let border = |group: usize| group * outputs.len() / count;
    let groups: Vec<_> = (0..count).map(|at| &outputs[border(at)..border(at + 1)]).collect();

    let is_wanted = count < outputs.len() && is_ordered(plan) && plan.spec.may_join_parts();
    let unended = match is_wanted {
        false => None,
        true if !plan.has_programs() || plan.spec.has_joinable_compression() => {
            Some(Unended::new())
        }
        true => unended(&groups)?,
    };
    let files = match &unended {
        Some(unended) => thread::scope(|scope| {
            let threads = groups.iter().map(|group| scope.spawn(|| join(group, &header, unended)));
            let threads: Vec<_> = threads.collect();
            let joined = threads.into_iter().map(|thread| thread.join().expect("no copy panics"));
            joined.collect::<io::Result<_>>()
        })?,
        None => outputs.to_vec(),
    };
    let named = |(part, number): (JoinedFile, u32)| {
        plan.spec.part_name(number, part.bytes).map(|name| (part, name))
    };
    Ok(files.into_iter().zip(0..).filter_map(named).collect())
}

/// Whether the outputs continue each other, and the user has not chosen their number.
fn is_ordered(plan: &Plan) -> bool {
    match plan.spec.code {
        // With whole files, each output is a document that belongs to one input file.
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

/// Examines the outputs of programs. `None` if one is binary data, to which no line end can be added.
fn unended(groups: &[&[JoinedFile]]) -> io::Result<Option<Unended>> {
    let mut unended = Unended::new();
    let followed = groups.iter().flat_map(|group| &group[..group.len() - 1]);
    for part in followed.filter(|part| part.bytes > 0) {
        // Only an earlier try that has decided against joining moves such an output away.
        if store::find(&part.path)?.is_none() {
            return Ok(None);
        }
        let (mut file, mut tail) = (input::open(&part.path)?, Vec::new());
        file.seek(SeekFrom::Start(part.bytes.saturating_sub(TAIL_BYTES)))?;
        file.read_to_end(&mut tail)?;
        if tail.ends_with(b"\n") {
            continue;
        }
        let is_binary = |byte: &u8| byte.is_ascii_control() && !b"\t\n\r\x1b".contains(byte);
        if tail.iter().any(is_binary) {
            return Ok(None);
        }
        unended.insert(part.path.clone());
    }
    Ok(Some(unended))
}

/// Writes the outputs into one file beside them, with the header once.
fn join(group: &[JoinedFile], header: &[u8], unended: &Unended) -> io::Result<JoinedFile> {
    if let [only] = group {
        return Ok(only.clone());
    }
    let path = with_suffix(&group[0].path, "joined");
    if Remote::named(&path).is_some() {
        let rest = Bodies { parts: group.iter(), header, unended, current: Box::new(io::empty()) };
        store::write(&path, &mut header.chain(rest), true)?;
    } else {
        let mut file = File::create(&path)?;
        io::Write::write_all(&mut file, header)?;
        for part in group {
            // Between two plain files, the kernel makes the copy.
            io::copy(&mut after(header, File::open(&part.path)?)?, &mut file)?;
            io::Write::write_all(&mut file, line_end(part, unended))?;
        }
    }

    let total: u64 =
        group.iter().map(|part| part.bytes + line_end(part, unended).len() as u64).sum();
    let bytes = total.saturating_sub((header.len() * (group.len() - 1)) as u64);
    // Another worker may have published the file already. The publisher checks its size too.
    if store::find(&path)?.is_some_and(|entry| entry.bytes != bytes) {
        return Err(io::Error::other("an output does not have the size that its task wrote"));
    }
    Ok(JoinedFile { path, bytes })
}

/// The bytes to add after an output.
fn line_end(part: &JoinedFile, unended: &Unended) -> &'static [u8] {
    if unended.contains(&part.path) { b"\n" } else { b"" }
}

/// Moves past the header of an output.
fn after<R: Read>(header: &[u8], mut output: R) -> io::Result<R> {
    let mut start = vec![0; header.len()];
    output.read_exact(&mut start)?;
    (start == header).then_some(output).ok_or(io::Error::other("an output lacks the header"))
}

/// Reads outputs without their headers. Only one is open at a time.
struct Bodies<'a> {
    parts: std::slice::Iter<'a, JoinedFile>,
    header: &'a [u8],
    unended: &'a Unended,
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
            let body = after(self.header, store::open(&part.path)?)?;
            self.current = Box::new(body.chain(line_end(part, self.unended)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_gets_its_last_line_end_and_binary_data_is_not_joined() {
        let folder = tempfile::tempdir().unwrap();
        let part = |name: &str, text: &str| {
            let path = folder.path().join(name);
            std::fs::write(&path, text).unwrap();
            JoinedFile { path, bytes: text.len() as u64 }
        };
        let group = [part("0", "a"), part("1", ""), part("2", "b\n"), part("3", "c\n")];
        let found = unended(&[&group]).unwrap().unwrap();
        let joined = join(&group, b"", &found).unwrap();
        assert_eq!(std::fs::read(joined.path).unwrap(), b"a\nb\nc\n");

        // A cluster reads the outputs as one stream.
        let current = Box::new(io::empty());
        let bodies = Bodies { parts: group.iter(), header: b"", unended: &found, current };
        assert_eq!(io::read_to_string(bodies).unwrap(), "a\nb\nc\n");

        assert!(unended(&[&[part("4", "\0a"), part("5", "b")]]).unwrap().is_none());
    }
}
