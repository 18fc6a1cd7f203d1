//! The key `include`: reads an app's file with those that it names, and merges their settings.
//!
//! Later files override earlier ones, and a file overrides those that it includes. Tables are merged
//! by their keys, and the lists `files` are joined.

use std::path::{Path, PathBuf};

use synod_cli::exit::{self, Failure};
use synod_cli::input::read_file_or_stdin;
use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::{Entry, Mistake, Result, entries};

const KEY: &str = "include";
/// Maximum files of one app. It also bounds the depth of the recursion.
const MAX_FILES: usize = 64;

/// The files of one app, in the order of their reading.
#[derive(Default)]
pub(super) struct Sources {
    files: Vec<Source>,
    /// Indexes of `files`, from the lowest precedence to the highest.
    order: Vec<usize>,
}

struct Source {
    path: PathBuf,
    /// The path without links and `..`.
    identity: PathBuf,
    /// The file's text, after as many spaces as the previous text is long. An offset that the parser
    /// reports therefore also identifies its file.
    text: String,
}

impl Sources {
    pub(super) fn read(path: &Path) -> exit::Result<Self> {
        let mut sources = Self::default();
        let added = sources.add(path, None);
        added.map_err(|mistake| sources.refuse(path, &mistake))?;
        Ok(sources)
    }

    /// Adds a file and those that it includes. `named_at` is the offset at which another file names it.
    fn add(&mut self, path: &Path, named_at: Option<usize>) -> Result<()> {
        let refuse = |why: String| match named_at {
            Some(_) => {
                Mistake { offset: named_at, what: format!("{KEY}: {}: {why}", path.display()) }
            }
            None => Mistake { offset: None, what: why },
        };
        let identity = path.canonicalize().unwrap_or_else(|_| path.into());
        match self.files.iter().position(|file| file.identity == identity) {
            // Two included files may share a third, whose list `files` must count once.
            Some(index) if self.order.contains(&index) => return Ok(()),
            Some(_) => return Err(refuse("the files include each other".into())),
            None if self.files.len() == MAX_FILES => {
                return Err(refuse(format!("an app may be spread over {MAX_FILES} files")));
            }
            None => {}
        }

        let bytes = read_file_or_stdin(path);
        let bytes = bytes.map_err(|error| refuse(format!("cannot read the file: {error}")))?;
        let (text, _, is_malformed) = encoding_rs::UTF_8.decode(&bytes);
        if is_malformed || text.contains('\0') {
            return Err(refuse("save the file as UTF-8".into()));
        }
        // A checkout on Windows must give the same definition, also inside multi-line strings.
        let text = text.replace("\r\n", "\n");
        // The further space keeps an error at the end of the previous text in that file.
        let padding = " ".repeat(self.files.last().map_or(0, |file| file.text.len() + 1));
        let index = self.files.len();
        self.files.push(Source { path: path.into(), identity, text: padding + &text });

        for (offset, name) in included(&self.files[index].text)? {
            self.add(&folder_of(path).join(name), Some(offset))?;
        }
        self.order.push(index);
        Ok(())
    }

    /// The settings of all files, without the key `include`.
    pub(super) fn merged(&self) -> Result<DeTable<'_>> {
        let mut merged = DeTable::new();
        for index in &self.order {
            let mut table = parse(&self.files[*index].text)?;
            table.remove(KEY);
            merge(&mut merged, table);
        }
        Ok(merged)
    }

    fn file_at(&self, offset: usize) -> &Source {
        let file = self.files.iter().find(|file| offset <= file.text.len());
        file.expect("the offset is of a parsed text")
    }

    /// Turns an offset into `FILE:LINE`.
    pub(super) fn locate(&self, offset: usize) -> String {
        let Source { path, text, .. } = self.file_at(offset);
        let line = text.bytes().take(offset).filter(|byte| *byte == b'\n').count() + 1;
        format!("{}:{line}", path.display())
    }

    /// The folder of the file that has this offset.
    pub(super) fn folder(&self, offset: usize) -> &Path {
        folder_of(&self.file_at(offset).path)
    }

    /// The error for a mistake in the app whose own file is `path`.
    pub(super) fn refuse(&self, path: &Path, Mistake { offset, what }: &Mistake) -> Failure {
        let place = offset.map_or_else(|| path.display().to_string(), |offset| self.locate(offset));
        Failure::usage(format!("{place}: {what}; nothing was changed"))
    }
}

fn folder_of(path: &Path) -> &Path {
    path.parent().unwrap_or(Path::new(""))
}

fn parse(text: &str) -> Result<DeTable<'_>> {
    DeTable::parse(text).map(Spanned::into_inner).map_err(|error| Mistake {
        offset: Some(error.span().map_or(text.len(), |span| span.start)),
        what: error.message().trim_end().to_owned(),
    })
}

/// The paths that a file includes, each with its offset.
fn included(text: &str) -> Result<Vec<(usize, String)>> {
    let table = parse(text)?;
    let Some(Entry { key, value }) = entries(&table).into_iter().find(|entry| entry.key() == KEY)
    else {
        return Ok(Vec::new());
    };
    let values: &[_] = match value.get_ref() {
        DeValue::Array(values) => values,
        _ => std::slice::from_ref(value),
    };
    values.iter().map(|value| Ok((value.span().start, Entry { key, value }.string()?))).collect()
}

fn merge<'a>(merged: &mut DeTable<'a>, later: DeTable<'a>) {
    for (key, mut value) in later {
        // The entry is removed, because an insertion would keep the earlier key with its offset.
        let earlier = merged.remove(&key).map(Spanned::into_inner);
        match (earlier, value.get_mut()) {
            (Some(DeValue::Table(mut earlier)), DeValue::Table(table)) => {
                merge(&mut earlier, std::mem::take(table));
                *table = earlier;
            }
            (Some(DeValue::Array(earlier)), DeValue::Array(list)) if key.get_ref() == "files" => {
                *list = earlier.into_iter().chain(list.iter().cloned()).collect();
            }
            _ => {}
        }
        merged.insert(key, value);
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use crate::app_file::AppFile;

    /// Reads `app.toml` among these files. Errors lack the temporary folder.
    fn read(files: &[(&str, &[u8])]) -> Result<AppFile, String> {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("sub")).unwrap();
        for (name, bytes) in files {
            fs::write(dir.path().join(name), bytes).unwrap();
        }
        let folder = format!("{}/", dir.path().display());
        AppFile::read(&dir.path().join("app.toml")).map_err(|error| error.what.replace(&folder, ""))
    }

    #[test]
    fn a_file_overrides_what_it_includes_and_adds_to_its_tables_and_files() {
        let own = b"include = ['sub/a.toml', 'sub/b.toml']\nname = 'web'\nfiles = ['y']\nenv.B = 2";
        let windows =
            "\u{feff}command = 'true'\r\nmem = '1G'\r\nfiles = ['x']\r\nenv = { A = 1, B = 1 }";
        let app = read(&[
            ("app.toml", own),
            ("sub/a.toml", windows.as_bytes()),
            ("sub/b.toml", b"include = 'a.toml'\nmem = '2G'"),
        ]);
        let app = app.unwrap().definition;
        assert_eq!(app.mem, 2_048);
        assert_eq!(app.env, [("A".into(), "1".into()), ("B".into(), "2".into())]);
        let in_sub = app.files.iter().map(|file| file.folder.ends_with("sub"));
        assert_eq!(Vec::from_iter(in_sub), [true, false]);
    }

    #[test]
    fn a_mistake_is_reported_in_its_own_file() {
        for (own, shared, message) in [
            ("", &b"\nmemory = '1G'"[..], "shared.toml:2: unknown key `memory`"),
            ("", b"mem =", "shared.toml:1: "),
            ("", b"include = 'app.toml'", "shared.toml:1: include: app.toml: the files include"),
            ("", b"include = ['no.toml']", "shared.toml:1: include: no.toml: cannot read"),
            ("", b"include = [1]", "shared.toml:1: include: expected a string"),
            ("", b"# caf\xe9", "app.toml:1: include: shared.toml: save the file as UTF-8"),
            ("mem = 1", b"\n\n\n\n\nmem = '1G'", "app.toml:4: mem: "),
            ("[env]\ninclude = 'a'", b"", "app.toml:5: include: move this setting above"),
        ] {
            let own = format!("include = 'shared.toml'\nname = 'web'\ncommand = 'true'\n{own}");
            let error = read(&[("app.toml", own.as_bytes()), ("shared.toml", shared)]).unwrap_err();
            assert!(error.starts_with(message), "{error}");
        }
    }
}
