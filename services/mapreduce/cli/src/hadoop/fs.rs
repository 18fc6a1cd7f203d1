//! `hadoop fs`: the common subcommands of Hadoop's file system shell, with its output and exit code.

use std::io::{self, ErrorKind, Read};
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use synod_cli::exit::{Exit, Result};
use synod_cli::outln;
use synod_cli::output::write_note;
use synod_mapreduce_runner::store::{self, Entry};

use super::paths::{Name, Paths, site_configuration};
use super::refusal;

/// Each subcommand with its flags, and the least and greatest number of its paths.
const SUBCOMMANDS: &[(&str, &[&str], usize, usize)] = &[
    ("cat", &[], 1, usize::MAX),
    ("copyFromLocal", &["-f"], 1, usize::MAX),
    ("copyToLocal", &["-f"], 1, usize::MAX),
    ("cp", &["-f"], 2, usize::MAX),
    ("du", &["-s"], 0, usize::MAX),
    ("get", &["-f"], 1, usize::MAX),
    ("getmerge", &[], 2, usize::MAX),
    ("ls", &["-C", "-d", "-R"], 0, usize::MAX),
    ("lsr", &[], 0, usize::MAX),
    ("mkdir", &["-p"], 1, usize::MAX),
    ("mv", &[], 2, usize::MAX),
    ("put", &["-f"], 1, usize::MAX),
    ("rm", &["-f", "-r", "-R", "-skipTrash"], 1, usize::MAX),
    ("rmdir", &[], 1, usize::MAX),
    ("rmr", &["-skipTrash"], 1, usize::MAX),
    ("test", &["-d", "-e", "-f", "-s", "-z"], 1, 1),
    ("text", &[], 1, usize::MAX),
    ("touchz", &[], 1, usize::MAX),
];

/// Runs the words after `hadoop fs`. As in Hadoop, an error with one path does not stop the others,
/// and the exit code is then 1.
pub(super) fn run(mut words: &[&str]) -> Result<Exit> {
    let mut configuration = site_configuration()?;
    loop {
        let (setting, used) = match *words {
            ["-fs", name, ..] => (Some(("fs.defaultFS", name)), 2),
            ["-D", setting, ..] => (setting.split_once('='), 2),
            [setting, ..] if setting.starts_with("-D") => (setting[2..].split_once('='), 1),
            _ => break,
        };
        match setting {
            Some((name @ ("fs.defaultFS" | "fs.default.name"), value)) => {
                configuration.set(name, value);
            }
            _ => return Err(refusal(&format!("fs {} is not supported", words[..used].join(" ")))),
        }
        words = &words[used..];
    }
    let Some((first, words)) = words.split_first().filter(|(first, _)| !first.ends_with("-help"))
    else {
        SUBCOMMANDS.iter().for_each(|(name, flags, ..)| {
            outln!("{}", format!("-{name} {}", flags.join(" ")).trim_end());
        });
        return Ok(Exit::Done);
    };
    let known = SUBCOMMANDS.iter().find(|(name, ..)| first.strip_prefix('-') == Some(name));
    let &(command, allowed, least, most) =
        known.ok_or_else(|| refusal(&format!("fs {first} is not supported")))?;
    let (flags, names) = words
        .split_at(words.iter().take_while(|word| word.starts_with('-') && **word != "-").count());
    if let Some(flag) = flags.iter().find(|flag| !allowed.contains(*flag)) {
        return Err(refusal(&format!("fs {first} {flag} is not supported")));
    }
    if !(least..=most).contains(&names.len()) || (command == "test" && flags.len() != 1) {
        return Err(refusal(&format!("fs {first} has a wrong number of arguments")));
    }
    let mut shell =
        Shell { paths: Paths::new(&configuration, true)?, command, flags, exit: Exit::Done };
    match command {
        "get" | "copyToLocal" if names.len() > 1 && names.last() == Some(&"-") => {
            shell.command = "cat";
            shell.for_each_path(&names[..names.len() - 1])?;
        }
        "put" | "copyFromLocal" | "get" | "copyToLocal" | "cp" | "mv" => shell.transfer(names)?,
        "getmerge" => shell.merge(names)?,
        _ => shell.for_each_path(if names.is_empty() { &["."] } else { names })?,
    }
    Ok(shell.exit)
}

/// A running subcommand.
struct Shell<'a> {
    paths: Paths,
    command: &'a str,
    flags: &'a [&'a str],
    exit: Exit,
}

impl Shell<'_> {
    fn has(&self, flag: &str) -> bool {
        self.flags.contains(&flag)
    }

    fn report<T>(&mut self, name: &str, result: io::Result<T>) -> Option<T> {
        if let Err(error) = &result {
            write_note(format_args!("{}: `{name}': {error}", self.command));
            self.exit = Exit::No;
        }
        result.ok()
    }

    fn for_each_path(&mut self, names: &[&str]) -> Result<()> {
        // An invalid name is refused before anything changes.
        let resolved = names.iter().map(|typed| self.paths.resolve(typed));
        for (typed, name) in names.iter().zip(resolved.collect::<Result<Vec<_>>>()?) {
            let done = match self.command {
                "mkdir" => make_folder(&name.path, self.has("-p")),
                "touchz" => touch(&name.path),
                _ => self.for_each_match(&name),
            };
            self.report(typed, done);
        }
        Ok(())
    }

    fn for_each_match(&mut self, name: &Name) -> io::Result<()> {
        let entries = match matches(name) {
            Err(error) if error.kind() == ErrorKind::NotFound && self.command == "test" => {
                self.exit = Exit::No;
                Vec::new()
            }
            Err(error) if error.kind() == ErrorKind::NotFound && self.has("-f") => Vec::new(),
            entries => entries?,
        };
        for entry in entries {
            let done = match self.command {
                "ls" | "lsr" => self.list(name, &entry),
                "du" => self.usage(name, &entry),
                "cat" | "text" => self.print(&entry),
                "test" => {
                    self.test(&entry);
                    Ok(())
                }
                _ => self.remove(name, &entry),
            };
            self.report(&name.show(&entry.path), done);
        }
        Ok(())
    }

    fn list(&self, name: &Name, entry: &Entry) -> io::Result<()> {
        if !entry.is_folder || self.has("-d") {
            self.print_entry(name, entry);
            return Ok(());
        }
        let is_recursive = self.has("-R") || self.command == "lsr";
        let entries = store::list(&entry.path)?;
        if !is_recursive && !self.has("-C") && !entries.is_empty() {
            outln!("Found {} items", entries.len());
        }
        for entry in &entries {
            self.print_entry(name, entry);
            if is_recursive && entry.is_folder && !entry.path.is_symlink() {
                self.list(name, entry)?;
            }
        }
        Ok(())
    }

    fn print_entry(&self, name: &Name, entry: &Entry) {
        let path = name.show(&entry.path);
        if self.has("-C") {
            outln!("{path}");
            return;
        }
        let Entry { owner, group, bytes, mode, .. } = entry;
        let letter =
            |(at, letter): (usize, char)| if mode & (0o400 >> at) == 0 { '-' } else { letter };
        let mode: String = "rwxrwxrwx".char_indices().map(letter).collect();
        let (kind, copies) =
            if entry.is_folder { ('d', "-".into()) } else { ('-', entry.copies.to_string()) };
        // The format ends with the year 9999.
        let time = UNIX_EPOCH + Duration::from_secs(entry.modified_s.min(253_402_300_799));
        let time = humantime::format_rfc3339_seconds(time).to_string().replace('T', " ");
        outln!("{kind}{mode} {copies:>3} {owner} {group} {bytes:>10} {} {path}", &time[..16]);
    }

    fn usage(&self, name: &Name, entry: &Entry) -> io::Result<()> {
        let is_listed = entry.is_folder && !self.has("-s");
        for entry in if is_listed { store::list(&entry.path)? } else { vec![entry.clone()] } {
            let (bytes, stored_bytes) = sizes(&entry)?;
            outln!("{bytes}  {stored_bytes}  {}", name.show(&entry.path));
        }
        Ok(())
    }

    fn print(&self, entry: &Entry) -> io::Result<()> {
        if entry.is_folder {
            return Err(is_a_folder());
        }
        let open = if self.command == "text" { store::open_decompressed } else { store::open };
        match io::copy(&mut open(&entry.path)?, &mut io::stdout().lock()) {
            Err(error) if error.kind() != ErrorKind::BrokenPipe => Err(error),
            _ => Ok(()),
        }
    }

    fn test(&mut self, entry: &Entry) {
        let holds = match self.flags[0] {
            "-d" => entry.is_folder,
            "-f" => !entry.is_folder,
            "-s" => entry.bytes > 0,
            "-z" => entry.bytes == 0,
            _ => true,
        };
        if !holds {
            self.exit = Exit::No;
        }
    }

    fn remove(&self, name: &Name, entry: &Entry) -> io::Result<()> {
        let is_recursive = self.has("-r") || self.has("-R") || self.command == "rmr";
        match (self.command, entry.is_folder) {
            ("rm", true) if !is_recursive => return Err(is_a_folder()),
            ("rmdir", false) => return Err(io::Error::other("Is not a directory")),
            _ if entry.path.file_name().is_none() => {
                return Err(io::Error::other("Cannot delete the root, `.' or `..'"));
            }
            _ => store::remove(&entry.path, is_recursive, self.has("-skipTrash"))?,
        }
        if self.command != "rmdir" {
            outln!("Deleted {}", name.show(&entry.path));
        }
        Ok(())
    }

    /// Copies or moves. The last of several names is the target.
    fn transfer(&mut self, names: &[&str]) -> Result<()> {
        let (typed, sources) = match names {
            [sources @ .., target] if !sources.is_empty() => (*target, sources),
            _ => (".", names),
        };
        let is_put = matches!(self.command, "put" | "copyFromLocal");
        let target = match self.command {
            "get" | "copyToLocal" => self.paths.local_by_default(typed)?,
            _ => self.paths.resolve(typed)?,
        };
        if is_put && sources == ["-"] {
            let written = store::write(&target.path, &mut io::stdin().lock(), self.has("-f"));
            self.report(typed, written);
            return Ok(());
        }
        let mut entries = Vec::new();
        for source in sources {
            let name = if is_put {
                self.paths.local_by_default(source)?
            } else {
                self.paths.resolve(source)?
            };
            entries.extend(self.report(source, matches(&name)).unwrap_or_default());
        }
        let needs_folder = entries.len() > 1 || typed.ends_with('/') || typed == ".";
        let is_folder = store::find(&target.path).and_then(|found| match found {
            Some(found) if found.is_folder => Ok(true),
            Some(_) if needs_folder => Err(io::Error::other("Is not a directory")),
            None if needs_folder => Err(store::not_found()),
            _ => Ok(false),
        });
        let Some(is_folder) = self.report(typed, is_folder) else { return Ok(()) };
        for Entry { path: from, .. } in entries {
            let name = from.file_name().filter(|_| is_folder);
            let to = name.map_or_else(|| target.path.clone(), |name| target.path.join(name));
            let done = match self.command {
                _ if is_within(&to, &from) => Err(io::Error::other("Is the source, or inside it")),
                "mv" => store::rename(&from, &to, false),
                _ => store::copy(&from, &to, self.has("-f")),
            };
            self.report(&target.show(&to), done);
        }
        Ok(())
    }

    /// Concatenates files, and the files in folders, into a local file.
    fn merge(&mut self, names: &[&str]) -> Result<()> {
        let Some((typed, sources)) = names.split_last() else { return Ok(()) };
        let mut files = Vec::new();
        for source in sources {
            let found = matches(&self.paths.resolve(source)?).and_then(|entries| {
                let listed = |entry: Entry| {
                    if entry.is_folder { store::list(&entry.path) } else { Ok(vec![entry]) }
                };
                entries.into_iter().map(listed).collect::<io::Result<Vec<_>>>()
            });
            let Some(found) = self.report(source, found) else { return Ok(()) };
            files.extend(
                found
                    .into_iter()
                    .flatten()
                    .filter(|entry| !entry.is_folder)
                    .map(|entry| entry.path),
            );
        }
        let mut content =
            Concatenation { files: files.into_iter(), current: Box::new(io::empty()) };
        let written = store::write(&self.paths.local_by_default(typed)?.path, &mut content, true);
        self.report(typed, written);
        Ok(())
    }
}

/// Reads files one after the other.
struct Concatenation {
    files: std::vec::IntoIter<PathBuf>,
    current: Box<dyn Read + Send>,
}

impl Read for Concatenation {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        loop {
            let read = self.current.read(out)?;
            if read > 0 || out.is_empty() {
                return Ok(read);
            }
            let Some(path) = self.files.next() else { return Ok(0) };
            self.current = store::open(&path)?;
        }
    }
}

/// The entries that a name or pattern stands for. There is at least one.
fn matches(name: &Name) -> io::Result<Vec<Entry>> {
    let is_relative = name.path.is_relative() && !name.path.starts_with(".");
    let mut entries = Vec::new();
    for path in store::matches(Path::new("."), &name.path, store::Hidden::Nothing)? {
        // The search has put `./` before a relative name.
        let mut path = path.as_path();
        if is_relative {
            path = path.strip_prefix(".").unwrap_or(path);
        } else if let Some(typed) = path.to_str().and_then(|text| text.strip_prefix("./")) {
            path = Path::new(typed);
        }
        entries.extend(store::find(path)?);
    }
    if entries.is_empty() { Err(store::not_found()) } else { Ok(entries) }
}

fn is_within(path: &Path, folder: &Path) -> bool {
    let absolute = |path: &Path| std::path::absolute(path).unwrap_or_else(|_| path.into());
    absolute(path).starts_with(absolute(folder))
}

/// The size of the files at or below an entry, and of all their copies.
fn sizes(entry: &Entry) -> io::Result<(u64, u64)> {
    if !entry.is_folder || entry.path.is_symlink() {
        return Ok((entry.bytes, entry.bytes * u64::from(entry.copies)));
    }
    store::list(&entry.path)?.iter().try_fold((0, 0), |sum, entry| {
        sizes(entry).map(|(bytes, stored_bytes)| (sum.0 + bytes, sum.1 + stored_bytes))
    })
}

fn make_folder(path: &Path, with_parents: bool) -> io::Result<()> {
    if let Some(entry) = store::find(path)? {
        return if with_parents && entry.is_folder { Ok(()) } else { Err(store::exists()) };
    }
    let parent = path.parent().filter(|parent| !with_parents && !parent.as_os_str().is_empty());
    if let Some(parent) = parent {
        store::find(parent)?.ok_or_else(store::not_found)?;
    }
    store::make_folders(path)
}

fn touch(path: &Path) -> io::Result<()> {
    match store::find(path)? {
        Some(entry) if entry.is_folder => Err(is_a_folder()),
        Some(entry) if entry.bytes > 0 => Err(io::Error::other("Not a zero-length file")),
        _ => store::write(path, &mut io::empty(), true),
    }
}

fn is_a_folder() -> io::Error {
    io::Error::other("Is a directory")
}
