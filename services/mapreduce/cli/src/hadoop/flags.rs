//! The flags of `job run` that exist for Hadoop's sake.

use std::path::{Path, PathBuf};

use clap::Args;
use synod_cli::exit::Result;
use synod_cli::note;
use synod_mapreduce_runner::hadoop::{Configuration, Invocation};
use synod_mapreduce_runner::{Spec, store};

use super::paths::{Paths, site_configuration};
use super::{refusal, report};

#[derive(Args, Debug)]
pub(crate) struct HadoopArgs {
    /// A setting by Hadoop's name. Unsupported settings that could change the result are refused
    #[arg(short = 'D', value_name = "NAME=VALUE")]
    define: Vec<String>,
    #[arg(long, hide = true, num_args = 1..)]
    file: Vec<String>,
    #[arg(long, hide = true, num_args = 1..)]
    files: Vec<String>,
    #[arg(long, hide = true, num_args = 1..)]
    archives: Vec<String>,
    #[arg(long, hide = true)]
    conf: Vec<PathBuf>,
    #[arg(long, hide = true)]
    fs: Option<String>,
    #[arg(long, hide = true)]
    partitioner: Option<String>,
    #[arg(long, hide = true)]
    inputformat: Option<String>,
    #[arg(long, hide = true)]
    inputreader: Option<String>,
    #[arg(long, hide = true)]
    outputformat: Option<String>,
    #[arg(long, hide = true)]
    io: Option<String>,
    #[arg(long, hide = true)]
    lazy_output: bool,
    #[arg(long, hide = true)]
    show_settings: bool,
    // The translation of the command line adds these two.
    #[arg(long, hide = true, value_parser = ["hadoop", "job-run"])]
    invocation: Option<String>,
    #[arg(long, hide = true)]
    unsupported: Option<String>,
}

impl HadoopArgs {
    /// Fails if the command line had a flag of Hadoop that is not supported.
    pub(crate) fn check(&self) -> Result<()> {
        let Some(flag) = &self.unsupported else { return Ok(()) };
        Err(refusal(&format!("Hadoop's flag {flag} is not supported")))
    }

    pub(crate) fn apply(self, spec: &mut Spec) -> Result<()> {
        let settings = self.settings()?;
        let invocation = match self.invocation.as_deref() {
            Some("hadoop") => Invocation::Hadoop,
            Some(_) => Invocation::JobRun,
            None => return self.apply_to_own_format(&settings, spec),
        };
        let is_hadoop = invocation == Invocation::Hadoop;
        if is_hadoop && (spec.output.is_none() || spec.input_paths.is_empty()) {
            return Err(refusal("a streaming job needs -input and -output"));
        }
        let mut configuration =
            if is_hadoop { site_configuration()? } else { Configuration::default() };
        self.conf
            .iter()
            .try_for_each(|path| configuration.read(path))
            .map_err(|why| refusal(&why))?;
        settings.iter().for_each(|(name, value)| configuration.set(name, value));
        configuration.is_lazy = self.lazy_output;
        if self.show_settings {
            configuration.iter().for_each(|(name, value)| note!("{name}={value}"));
        }
        let warnings = configuration.apply(spec, invocation).map_err(|why| refusal(&why))?;
        warnings.iter().for_each(|warning| note!("warning: {warning}"));
        let paths = Paths::new(&configuration, is_hadoop)?;
        resolve_paths(spec, &paths)?;
        self.ship(spec, &configuration, &paths)?;
        if is_hadoop {
            report::enable();
            create_parent(spec.output.as_deref())?;
        }
        Ok(())
    }

    /// The settings of `-D` and of the flags that stand for one. A later one wins.
    fn settings(&self) -> Result<Vec<(String, String)>> {
        let mut settings = Vec::new();
        for setting in &self.define {
            let invalid = || refusal(&format!("-D takes name=value, not {setting}"));
            let (name, value) = setting.split_once('=').ok_or_else(invalid)?;
            settings.push((name.trim().to_owned(), value.to_owned()));
        }
        let flags = [
            ("mapred.partitioner.class", &self.partitioner),
            ("mapred.input.format.class", &self.inputformat),
            ("mapred.output.format.class", &self.outputformat),
            ("stream.map.input", &self.io),
            ("fs.defaultFS", &self.fs),
        ];
        settings.extend(
            flags.iter().filter_map(|(name, value)| Some((name.to_string(), (*value).clone()?))),
        );
        if let Some(reader) = &self.inputreader {
            // The value is `CLASS,NAME=VALUE,…`.
            for option in format!("class={reader}").split(',') {
                let (name, value) = option.split_once('=').unwrap_or((option, ""));
                settings.push((format!("stream.recordreader.{name}"), value.to_owned()));
            }
        }
        Ok(settings)
    }

    /// Applies the settings to a job that keeps synod's defaults and line format.
    fn apply_to_own_format(&self, settings: &[(String, String)], spec: &mut Spec) -> Result<()> {
        if self.lazy_output || self.show_settings || !self.conf.is_empty() {
            return Err(refusal("-conf, -lazyOutput and -verbose need Hadoop's line format"));
        }
        for (name, value) in settings {
            spec.define(name, value).map_err(|why| refusal(&why))?;
        }
        let configuration = Configuration::default();
        self.ship(spec, &configuration, &Paths::new(&configuration, false)?)
    }

    fn ship(&self, spec: &mut Spec, configuration: &Configuration, paths: &Paths) -> Result<()> {
        let cached = |kind: &str| configuration.get(&format!("mapreduce.job.cache.{kind}"));
        let mut entries: Vec<_> =
            self.file.iter().map(|entry| ("files", paths.local_by_default(entry))).collect();
        for (kind, lists) in [("files", &self.files), ("archives", &self.archives)] {
            let flagged = lists.iter().flat_map(|list| store::split_list(list));
            entries.extend(flagged.map(|entry| (kind, paths.local_by_default(entry))));
            let set = cached(kind).into_iter().flat_map(store::split_list);
            entries.extend(set.map(|entry| (kind, paths.resolve(entry))));
        }
        let mut shipped = Vec::new();
        for (kind, entry) in entries {
            let entry = entry?.path.display().to_string();
            if !shipped.contains(&entry) {
                let failed = |error| refusal(&format!("-{kind} {entry}: {error}"));
                spec.ship(&entry, kind == "archives").map_err(failed)?;
                shipped.push(entry);
            }
        }
        Ok(())
    }
}

/// Replaces Hadoop's names of the input and output by synod's.
fn resolve_paths(spec: &mut Spec, paths: &Paths) -> Result<()> {
    let mut inputs = Vec::new();
    for input in std::mem::take(&mut spec.input_paths) {
        let Some(list) = input.to_str().filter(|_| paths.is_remote() || !input.exists()) else {
            inputs.push(input);
            continue;
        };
        for name in store::split_list(list) {
            inputs.push(paths.resolve(name)?.path);
        }
    }
    spec.input_paths = inputs;
    if let Some(output) = spec.output.as_deref().and_then(Path::to_str) {
        spec.output = Some(paths.resolve(output)?.path);
    }
    Ok(())
}

/// Hadoop creates the folders above the output.
fn create_parent(output: Option<&Path>) -> Result<()> {
    let Some(parent) = output.and_then(Path::parent) else { return Ok(()) };
    store::make_folders(parent)
        .map_err(|error| refusal(&format!("cannot create {}: {error}", parent.display())))
}
