//! Translates Hadoop Streaming's flags to those of `synod job run`.

use std::ffi::OsString;

use clap::Args;
use synod_cli::exit::{Failure, Result};
use synod_mapreduce::Spec;

/// Long flags that Hadoop writes with one dash.
const FLAGS: &[(&str, &str)] = &[
    ("-input", "--input"),
    ("-output", "--output"),
    ("-mapper", "--map"),
    ("-reducer", "--reduce"),
    ("-combiner", "--combine"),
    ("-numReduceTasks", "--reduces"),
    ("-cmdenv", "--env"),
    ("-file", "--file"),
    ("-files", "--files"),
    ("-cacheFile", "--file"),
    ("-jobconf", "-D"),
    ("-partitioner", "--partitioner"),
    ("-inputformat", "--inputformat"),
    ("-outputformat", "--outputformat"),
    ("-io", "--io"),
];

/// Hadoop's flags that are refused. The parser would otherwise read `-inputreader` as `-i nputreader`.
const UNSUPPORTED: &[&str] = &[
    "-additionalconfspec",
    "-archives",
    "-background",
    "-cacheArchive",
    "-conf",
    "-dfs",
    "-fs",
    "-info",
    "-inputreader",
    "-jt",
    "-lazyOutput",
    "-libjars",
    "-mapdebug",
    "-reducedebug",
    "-tokenCacheFile",
    "-verbose",
];

/// The command line, with Hadoop's flags of `job run` replaced by ours.
pub fn translated(words: impl Iterator<Item = OsString>) -> Vec<OsString> {
    let mut words: Vec<_> = words.collect();
    if words.get(1).is_some_and(|word| word == "job" || word == "jobs")
        && words.get(2).is_some_and(|word| word == "run")
    {
        let flags = words[3..].iter_mut().take_while(|word| *word != "--");
        let mut refused = None;
        for word in flags {
            if let Some((_, ours)) = FLAGS.iter().find(|(theirs, _)| word == theirs) {
                *word = ours.into();
            }
            refused = refused.or(UNSUPPORTED.iter().find(|flag| word == *flag));
        }
        if let Some(flag) = refused {
            // The other words are dropped, so that no error about them hides this one.
            words.truncate(3);
            words.push(format!("--unsupported={flag}").into());
        }
    }
    words
}

// The flags of `job run` that exist for Hadoop's sake.
#[derive(Args, Debug)]
pub(super) struct HadoopArgs {
    /// A setting by Hadoop's name. Unsupported settings that could change the result are refused
    #[arg(short = 'D', value_name = "NAME=VALUE")]
    define: Vec<String>,
    #[arg(long, hide = true)]
    file: Vec<String>,
    #[arg(long, hide = true, value_delimiter = ',')]
    files: Vec<String>,
    #[arg(long, hide = true)]
    partitioner: Option<String>,
    #[arg(long, hide = true)]
    inputformat: Option<String>,
    #[arg(long, hide = true)]
    outputformat: Option<String>,
    #[arg(long, hide = true)]
    io: Option<String>,
    #[arg(long, hide = true)]
    unsupported: Option<String>,
}

impl HadoopArgs {
    /// Fails if the command line had a flag of Hadoop that is not supported.
    pub(super) fn check(&self) -> Result<()> {
        let Some(flag) = &self.unsupported else { return Ok(()) };
        Err(refusal(&format!("Hadoop's flag {flag} is not supported")))
    }

    pub(super) fn apply(self, spec: &mut Spec) -> Result<()> {
        for setting in &self.define {
            let (name, value) = setting
                .split_once('=')
                .ok_or_else(|| refusal(&format!("-D takes name=value, not {setting}")))?;
            spec.define(name.trim(), value).map_err(|why| refusal(&why))?;
        }
        let settings = [
            ("-partitioner", "mapred.partitioner.class", self.partitioner),
            ("-inputformat", "mapred.input.format.class", self.inputformat),
            ("-outputformat", "mapred.output.format.class", self.outputformat),
            ("-io", "stream.map.input", self.io),
        ];
        for (flag, name, value) in settings {
            if let Some(value) = value {
                spec.define(name, &value).map_err(|why| refusal(&format!("{flag}: {why}")))?;
            }
        }
        spec.shipped_files = [self.file, self.files].concat();
        Ok(())
    }
}

fn refusal(why: &str) -> Failure {
    Failure::usage(format!("{why}; nothing was changed"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_with_one_dash_are_understood_where_hadoop_has_them() {
        let typed = |words: &str| {
            let words = translated(words.split(' ').map(OsString::from));
            words.join(std::ffi::OsStr::new(" ")).into_string().unwrap()
        };
        assert_eq!(
            typed("synod job run -input a -mapper cat"),
            "synod job run --input a --map cat"
        );
        assert_eq!(typed("synod job run -i a"), "synod job run -i a");
        assert_eq!(typed("synod log -input"), "synod log -input");
    }
}
