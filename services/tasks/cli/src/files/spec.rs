//! A file as the user writes it: after `--file`, or in the list `files` of an app's definition.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

use serde::de::{Error, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};
use synod_error::{ErrorMessage, bail, message};
use synod_tasks_core::Digest;

/// The long help of `--file`.
pub(crate) const HELP: &str = "Deliver a file into the sandbox, where the program then runs; may be repeated

SOURCE is a file or folder of this machine, synod:///PATH in the cluster's file system, or an \
http:// or https:// URL. Archives are unpacked; jars are not. Options follow a #, with commas between them:

  sha256=HEX       the checksum; required for a URL
  to=PATH          the path in the sandbox; for a folder or an archive, the folder that receives its entries
  extract=false    copy an archive as it is
  executable=true  make the file executable";

#[derive(Clone, Debug, Default)]
pub(crate) struct FileSpec {
    pub(super) source: String,
    pub(super) sha256: Option<Digest>,
    pub(super) to: Option<String>,
    pub(super) extract: Option<bool>,
    pub(super) executable: Option<bool>,
    /// The start of error messages, such as `app.toml:3: files: `. Empty for a flag.
    pub(crate) origin: String,
    /// The folder at which a relative path starts. Empty for the current one.
    pub(crate) folder: PathBuf,
}

impl FileSpec {
    pub(super) fn is_url(&self) -> bool {
        self.source.starts_with("http://") || self.source.starts_with("https://")
    }

    fn set(&mut self, key: &str, value: &str) -> Result<(), ErrorMessage> {
        let flag = || value.parse().map_err(|_| message!("{key} must be true or false"));
        match key {
            "sha256" => self.sha256 = Some(value.parse()?),
            "to" => self.to = Some(value.into()),
            "extract" => self.extract = Some(flag()?),
            "executable" => self.executable = Some(flag()?),
            _ => {
                bail!("a file has no option `{key}`; there are sha256, to, extract and executable");
            }
        }
        Ok(())
    }

    fn checked(self) -> Result<Self, ErrorMessage> {
        if self.source.is_empty() { Err("a file needs a source".into()) } else { Ok(self) }
    }
}

impl FromStr for FileSpec {
    type Err = ErrorMessage;

    fn from_str(text: &str) -> Result<Self, ErrorMessage> {
        let (source, options) = text.rsplit_once('#').unwrap_or((text, ""));
        let mut spec = Self { source: source.into(), ..Self::default() };
        for option in options.split(',').filter(|option| !option.is_empty()) {
            let (key, value) = option.split_once('=').unwrap_or((option, "true"));
            spec.set(key, value)?;
        }
        spec.checked()
    }
}

impl<'de> Deserialize<'de> for FileSpec {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(StringOrTable)
    }
}

struct StringOrTable;

impl<'de> Visitor<'de> for StringOrTable {
    type Value = FileSpec;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a path, or a table with the key `source`")
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<FileSpec, E> {
        text.parse().map_err(E::custom)
    }

    fn visit_map<M: MapAccess<'de>>(self, mut table: M) -> Result<FileSpec, M::Error> {
        let mut spec = FileSpec::default();
        while let Some(key) = table.next_key::<String>()? {
            match key.as_str() {
                "source" => spec.source = table.next_value()?,
                "extract" => spec.extract = Some(table.next_value()?),
                "executable" => spec.executable = Some(table.next_value()?),
                _ => spec.set(&key, &table.next_value::<String>()?).map_err(M::Error::custom)?,
            }
        }
        spec.checked().map_err(M::Error::custom)
    }
}
