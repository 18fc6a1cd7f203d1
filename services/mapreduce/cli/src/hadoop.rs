//! Hadoop Streaming's flags in the words of `synod job run`.

use std::ffi::OsString;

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
    ("-files", "--file"),
];

/// What was typed, with Hadoop's flags of `job run` in our words.
pub fn translated(words: impl Iterator<Item = OsString>) -> Vec<OsString> {
    let mut words: Vec<_> = words.collect();
    if words.get(1).is_some_and(|word| word == "job")
        && words.get(2).is_some_and(|word| word == "run")
    {
        for word in &mut words[3..] {
            if let Some((_, ours)) = FLAGS.iter().find(|(theirs, _)| word == theirs) {
                *word = ours.into();
            }
        }
    }
    words
}

/// Takes in a setting, `-D name=value`.
pub(super) fn define(spec: &mut Spec, setting: &str) -> Result<()> {
    let (name, value) = setting
        .split_once('=')
        .ok_or_else(|| Failure::usage(format!("-D takes name=value, not {setting}")))?;
    spec.define(name, value).map_err(Failure::usage)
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
