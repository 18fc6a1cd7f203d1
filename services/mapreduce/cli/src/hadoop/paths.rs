//! Resolves Hadoop's names of files to local paths, or to paths in synod's file system.

use std::cell::OnceCell;
use std::path::{Path, PathBuf};

use synod_cli::exit::Result;
use synod_cli::target::addresses_in_url;
use synod_mapreduce_runner::hadoop::Configuration;
use synod_mapreduce_runner::store;

use super::refusal;

/// The settings of `core-site.xml` and `mapred-site.xml` in `HADOOP_CONF_DIR`.
pub(super) fn site_configuration() -> Result<Configuration> {
    let mut configuration = Configuration::default();
    let Some(folder) = std::env::var_os("HADOOP_CONF_DIR") else { return Ok(configuration) };
    let files = ["core-site.xml", "mapred-site.xml"].map(|name| Path::new(&folder).join(name));
    for file in files.iter().filter(|file| file.exists()) {
        configuration.read(file).map_err(|why| refusal(&why))?;
    }
    Ok(configuration)
}

/// A resolved name.
pub(super) struct Name {
    /// A local path, or `synod://NODES/PATH`.
    pub(super) path: PathBuf,
    /// The start of `path` that the resolution has added, and the start of the name that it replaced.
    prefixes: (String, String),
}

impl Name {
    /// A path at or below this one, in the form in which this name was typed.
    pub(super) fn show(&self, path: &Path) -> String {
        let (text, (added, replaced)) = (path.to_string_lossy(), &self.prefixes);
        text.strip_prefix(added)
            .map_or_else(|| text.to_string(), |rest| format!("{replaced}{rest}"))
    }
}

pub(super) struct Paths {
    /// Whether names without a scheme are in synod's file system.
    is_remote: bool,
    /// `synod://NODES`, found at the first use.
    root: OnceCell<String>,
}

impl Paths {
    /// With `follows_cluster`, `SYNOD_CLUSTER` selects the default file system if no setting does.
    pub(super) fn new(configuration: &Configuration, follows_cluster: bool) -> Result<Self> {
        let is_remote = match configuration.get("fs.defaultFS").map(str::trim) {
            None => {
                follows_cluster
                    && std::env::var_os("SYNOD_CLUSTER").is_some_and(|name| !name.is_empty())
            }
            Some(name) if name == "local" || name.starts_with("file:") => false,
            Some(name) if name.starts_with("hdfs:") || !name.contains("://") => true,
            Some(name) => {
                return Err(refusal(&format!(
                    "fs.defaultFS={name} is not supported, only file:// or hdfs://"
                )));
            }
        };
        Ok(Self { is_remote, root: OnceCell::new() })
    }

    pub(super) fn is_remote(&self) -> bool {
        self.is_remote
    }

    pub(super) fn resolve(&self, name: &str) -> Result<Name> {
        self.resolve_in(name, self.is_remote)
    }

    /// Resolves a name that is local unless it has a scheme.
    pub(super) fn local_by_default(&self, name: &str) -> Result<Name> {
        self.resolve_in(name, false)
    }

    fn resolve_in(&self, name: &str, is_remote: bool) -> Result<Name> {
        let local = store::without_file_scheme(name);
        let (scheme, path) = match name.split_once("://") {
            _ if name.is_empty() => return Err(refusal("a path is empty")),
            Some(("hdfs", rest)) => {
                name.split_at(rest.find('/').map_or(name.len(), |slash| "hdfs://".len() + slash))
            }
            None if name.starts_with("hdfs:/") => name.split_at("hdfs:".len()),
            Some((scheme, _)) if local == name && scheme != "synod" && !scheme.contains('/') => {
                return Err(refusal(&format!("{name}: the file system {scheme} is not supported")));
            }
            None if is_remote && local == name => ("", name),
            _ => {
                let prefixes = (String::new(), name[..name.len() - local.len()].into());
                return Ok(Name { path: local.into(), prefixes });
            }
        };
        let root = self.root()?;
        if !scheme.is_empty() || path.starts_with('/') {
            let path = format!("{root}{}", normalized(path)).into();
            return Ok(Name { path, prefixes: (root.into(), scheme.into()) });
        }
        let user = std::env::var("HADOOP_USER_NAME").or_else(|_| std::env::var("USER"));
        let home = format!("/user/{}", user.as_deref().unwrap_or("root"));
        let path = format!("{root}{}", normalized(&format!("{home}/{path}"))).into();
        Ok(Name { path, prefixes: (format!("{root}{home}/"), String::new()) })
    }

    fn root(&self) -> Result<&str> {
        if let Some(root) = self.root.get() {
            return Ok(root);
        }
        let nodes = addresses_in_url("")?;
        Ok(self.root.get_or_init(|| format!("synod://{}", nodes.join(","))))
    }
}

/// An absolute path without empty names, `.` and `..`.
fn normalized(path: &str) -> String {
    let mut names = Vec::new();
    for name in path.split('/') {
        match name {
            "" | "." => {}
            ".." => drop(names.pop()),
            name => names.push(name),
        }
    }
    format!("/{}", names.join("/"))
}
