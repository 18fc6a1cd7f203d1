//! Rewrites a command line with Hadoop's program names and flags to synod's.

use std::ffi::OsString;
use std::path::Path;

use super::PROGRAMS;

/// Hadoop's flags that take a value, and the flags of `job run` that replace them.
const WITH_VALUE: &[(&str, &str)] = &[
    ("-additionalconfspec", "--conf"),
    ("-archives", "--archives"),
    ("-cacheArchive", "--archives"),
    ("-cacheFile", "--files"),
    ("-cmdenv", "--env"),
    ("-combiner", "--combine"),
    ("-conf", "--conf"),
    ("-dfs", "--fs"),
    ("-file", "--file"),
    ("-files", "--files"),
    ("-fs", "--fs"),
    ("-input", "--input"),
    ("-inputformat", "--inputformat"),
    ("-inputreader", "--inputreader"),
    ("-io", "--io"),
    ("-jobconf", "-D"),
    ("-mapper", "--map"),
    ("-numReduceTasks", "--reduces"),
    ("-output", "--output"),
    ("-outputformat", "--outputformat"),
    ("-partitioner", "--partitioner"),
    ("-reducer", "--reduce"),
];
const SWITCHES: &[(&str, &str)] =
    &[("-lazyOutput", "--lazy-output"), ("-verbose", "--show-settings")];

/// Hadoop's flags that are refused. The parser would otherwise read `-info` as `-i nfo`.
const UNSUPPORTED: &[&str] =
    &["-background", "-info", "-jt", "-libjars", "-mapdebug", "-reducedebug", "-tokenCacheFile"];

/// Flags of `job run` that describe synod's own line format. They keep it in force.
const OWN_FORMAT: &[&str] = &["--separator", "--key-fields", "--partition-fields", "--whole-files"];

/// The command line in synod's words. A streaming job becomes `synod job run`, and any other command
/// of Hadoop becomes `synod job hadoop`.
pub(crate) fn translated(words: impl Iterator<Item = OsString>) -> Vec<OsString> {
    let mut words: Vec<_> = words.collect();
    let text = |at: usize| words.get(at).and_then(|word| word.to_str()).unwrap_or_default();
    let program = Path::new(text(0)).file_name().and_then(|name| name.to_str());
    // A copy of this program that is named `hadoop` starts its workers with `job SUBCOMMAND`.
    let is_own_command = text(1) == "job" && !text(2).starts_with('-');
    if program.is_some_and(|name| PROGRAMS.contains(&name)) && !is_own_command {
        words.splice(..1, ["synod", "job", "hadoop"].map(OsString::from));
    }
    if !words.get(1).is_some_and(|word| word == "job" || word == "jobs") {
        return words;
    }
    // The subcommand may follow flags such as `--run-on cluster`.
    let mut at = 2;
    while let Some(flag) = words.get(at).and_then(|word| word.to_str()?.strip_prefix("--")) {
        at += if flag.contains('=') { 1 } else { 2 };
    }
    let rest = words.split_off((at + 1).min(words.len()));
    match (words.get(at).and_then(|word| word.to_str()), streaming_flags(&rest)) {
        (Some("run"), _) => words.extend(job_flags(&rest, false)),
        (Some("hadoop"), Some(flags)) => {
            words[at] = "run".into();
            words.extend(job_flags(flags, true));
        }
        (Some("hadoop"), None) if rest.last().is_some_and(|word| word == "--help") => {
            words.push("--help".into());
        }
        (Some("hadoop"), None) => {
            words.push("--".into());
            words.extend(rest);
        }
        _ => words.extend(rest),
    }
    words
}

/// The flags of the job, if these words after `hadoop` start one.
fn streaming_flags(words: &[OsString]) -> Option<&[OsString]> {
    let is_streaming = |jar: &OsString| {
        Path::new(jar).file_name().is_some_and(|name| name.to_string_lossy().contains("streaming"))
    };
    let flags = match words {
        [command, flags @ ..] if command == "streaming" => flags,
        [command, jar, flags @ ..] if command == "jar" && is_streaming(jar) => flags,
        _ => return None,
    };
    Some(flags).filter(|flags| *flags != ["-help"] && *flags != ["-info"])
}

fn job_flags(words: &[OsString], is_hadoop: bool) -> Vec<OsString> {
    let (mut flags, mut words) = (Vec::<OsString>::new(), words.iter());
    let (mut has_hadoop_flag, mut has_own_format, mut has_mapper) = (false, false, false);
    while let Some(word) = words.next() {
        let text = word.to_str().unwrap_or_default();
        // Hadoop takes its flags with two dashes too.
        let flag = text
            .strip_prefix('-')
            .filter(|rest| is_hadoop && rest.starts_with('-'))
            .unwrap_or(text);
        let find = |table: &[(&str, &'static str)]| {
            table.iter().find(|(theirs, _)| *theirs == flag).map(|(_, ours)| *ours)
        };
        let is_unknown = is_hadoop
            && text.starts_with('-')
            && !text.starts_with("--")
            && !text.starts_with("-D");
        let is_own_format = OWN_FORMAT.contains(&text.split('=').next().unwrap_or_default());
        has_own_format |= is_own_format;
        has_mapper |= flag == "-mapper" || text.starts_with("--map");
        if let Some(ours) = find(WITH_VALUE) {
            flags.extend([ours.into()].into_iter().chain(words.next().cloned()));
        } else if let Some(ours) = find(SWITCHES) {
            flags.push(ours.into());
        } else if is_unknown || UNSUPPORTED.contains(&flag) || (is_hadoop && is_own_format) {
            // The other words are dropped, so that no error about them hides this one.
            return vec![format!("--unsupported={text}").into()];
        } else {
            flags.push(word.clone());
            flags.extend(words.by_ref().take(if text == "--" { usize::MAX } else { 0 }).cloned());
            continue;
        }
        has_hadoop_flag = true;
    }
    if is_hadoop && !has_mapper {
        flags.insert(0, "--map=org.apache.hadoop.mapred.lib.IdentityMapper".into());
    }
    if is_hadoop {
        flags.insert(0, "--invocation=hadoop".into());
    } else if has_hadoop_flag && !has_own_format {
        flags.insert(0, "--invocation=job-run".into());
    }
    flags
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hadoops_names_and_flags_are_translated_only_where_hadoop_has_them() {
        for (typed, expected) in [
            (
                "synod job run -input a -mapper -file",
                "synod job run --invocation=job-run --input a --map -file",
            ),
            ("synod job run -input a --separator=,", "synod job run --input a --separator=,"),
            ("synod job run -i a -D b=c", "synod job run -i a -D b=c"),
            ("synod log -input", "synod log -input"),
            ("synod job", "synod job"),
            ("bin/mapred streaming --mapper m", "synod job run --invocation=hadoop --map m"),
            (
                "synod job --run-on cluster hadoop jar lib/hadoop-streaming.jar -mapper m",
                "synod job --run-on cluster run --invocation=hadoop --map m",
            ),
            (
                "hadoop jar streaming/mine.jar -input a",
                "synod job hadoop -- jar streaming/mine.jar -input a",
            ),
            ("hdfs dfs -ls", "synod job hadoop -- dfs -ls"),
            ("hadoop job worker", "hadoop job worker"),
        ] {
            let words = translated(typed.split(' ').map(OsString::from));
            assert_eq!(words.join(std::ffi::OsStr::new(" ")), expected);
        }
    }
}
