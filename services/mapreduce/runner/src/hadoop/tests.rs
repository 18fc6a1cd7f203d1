//! Hadoop's settings are obeyed or refused.

use synod_error::ErrorMessage;

use crate::{Code, Spec};

fn defined(settings: &[(&str, &str)]) -> Result<Spec, ErrorMessage> {
    let mut spec = Spec::new(Code::Functions, Vec::new(), None);
    settings.iter().try_for_each(|(name, value)| spec.define(name, value))?;
    Ok(spec)
}

#[test]
fn comparator_options_order_keys() {
    let cases: [(&str, &[&str]); 8] = [
        (
            "-k2,2nr",
            &["11.14.2.2", "11.14.2.3", "11.12.1.1", "11.12.4.2", "11.11.4.1", "11.9", "11"],
        ),
        ("-k1,1 -k2,2n", &["a.-3", "a.9", "a.20", "a.100", "ab.1"]),
        ("-n", &["-10", "-9.5", "x", "1e9", "2", "9223372036854775806", "9223372036854775807"]),
        ("-r", &["b", "ab", "a"]),
        ("-nr -k 2,2", &["a.10", "b.9"]),
        ("-r -k1,1n -k2", &["9.b.a", "9.a.b", "9.a.a", "10.z"]),
        ("-k1.2,1.3", &["z", "zaa9", "yab1", "xb"]),
        ("-k2,1", &["b", "a.z", "b.y"]),
    ];
    for (options, expected) in cases {
        let settings = [
            ("mapreduce.partition.keycomparator.options", options),
            ("mapreduce.map.output.key.field.separator", "."),
        ];
        let keys = defined(&settings).unwrap().keys;
        let mut sorted: Vec<_> = expected.iter().rev().copied().collect();
        sorted.sort_by_key(|key| {
            let mut sort_key = Vec::new();
            keys.sort_key(key.as_bytes(), &mut sort_key);
            sort_key
        });
        assert_eq!(sorted, expected, "{options}");
    }
}

#[test]
fn partitioner_options_hash_the_chosen_fields_as_java_does() {
    let keys = defined(&[("mapred.text.key.partitioner.options", "-k2,2")]).unwrap().keys;
    // 'a' * 31 + 'b', and the two signed bytes of 'ü'.
    assert_eq!(keys.partition_of(b"x\tab\ty", 10_000), Some(3_105));
    assert_eq!(keys.partition_of("x\tü".as_bytes(), 1 << 31), Some((1 << 31) - 61 * 31 - 68));
    assert_eq!(keys.partition_of(b"x", 7), Some(0));
}

#[test]
fn settings_that_could_change_the_result_are_refused_by_name() {
    for (name, value) in [
        ("mapreduce.output.fileoutputformat.compress", "true"),
        ("mapred.output.compress", "true"),
        ("mapreduce.job.partitioner.class", "com.example.KeyFieldBasedPartitioner"),
        (
            "mapreduce.job.output.key.comparator.class",
            "org.apache.hadoop.io.LongWritable$Comparator",
        ),
        ("mapreduce.job.output.group.comparator.class", "Mine"),
        ("mapreduce.partition.keycomparator.options", "-k1,1g"),
        ("mapreduce.partition.keycomparator.options", "-k0"),
        ("mapreduce.partition.keypartitioner.options", "k1"),
        ("mapreduce.output.textoutputformat.separator", ","),
        ("mapreduce.input.lineinputformat.linespermap", "1"),
        ("mapreduce.task.timeout", "soon"),
        ("textinputformat.record.delimiter", ";"),
        ("stream.non.zero.exit.is.failure", "false"),
        ("fs.defaultFS", "hdfs://namenode"),
    ] {
        assert!(defined(&[(name, value)]).unwrap_err().to_string().contains(name), "{name}");
    }
}

#[test]
fn harmless_settings_and_those_of_the_user_reach_the_environment() {
    let settings = [
        ("mapreduce.job.name", "words"),
        ("mapred.job.queue.name", "default"),
        ("mapreduce.map.memory.mb", "4096"),
        ("mapreduce.map.output.compress", "true"),
        ("mapreduce.output.fileoutputformat.compress", "FALSE"),
        ("my.own", "1"),
    ];
    let spec = defined(&settings).unwrap();
    for (name, value) in settings {
        assert!(spec.env.contains(&(name.replace('.', "_"), value.into())), "{name}");
    }
}
