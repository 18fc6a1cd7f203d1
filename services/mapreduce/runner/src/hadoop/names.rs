//! The current and the deprecated names of Hadoop's settings.

/// Pairs of a current name and a deprecated one.
const RENAMED: &[(&str, &str)] = &[
    ("fs.defaultFS", "fs.default.name"),
    ("mapreduce.fieldsel.data.field.separator", "mapred.data.field.separator"),
    ("mapreduce.fieldsel.map.output.key.value.fields.spec", "map.output.key.value.fields.spec"),
    (
        "mapreduce.fieldsel.reduce.output.key.value.fields.spec",
        "reduce.output.key.value.fields.spec",
    ),
    ("mapreduce.input.fileinputformat.input.dir.recursive", "mapred.input.dir.recursive"),
    ("mapreduce.input.fileinputformat.split.maxsize", "mapred.max.split.size"),
    ("mapreduce.input.fileinputformat.split.minsize", "mapred.min.split.size"),
    (
        "mapreduce.input.keyvaluelinerecordreader.key.value.separator",
        "key.value.separator.in.input.line",
    ),
    ("mapreduce.input.lineinputformat.linespermap", "mapred.line.input.format.linespermap"),
    ("mapreduce.job.cache.archives", "mapred.cache.archives"),
    ("mapreduce.job.cache.files", "mapred.cache.files"),
    ("mapreduce.job.id", "mapred.job.id"),
    ("mapreduce.job.inputformat.class", "mapred.input.format.class"),
    ("mapreduce.job.maps", "mapred.map.tasks"),
    ("mapreduce.job.name", "mapred.job.name"),
    ("mapreduce.job.output.key.class", "mapred.output.key.class"),
    ("mapreduce.job.output.key.comparator.class", "mapred.output.key.comparator.class"),
    ("mapreduce.job.output.value.class", "mapred.output.value.class"),
    ("mapreduce.job.outputformat.class", "mapred.output.format.class"),
    ("mapreduce.job.partitioner.class", "mapred.partitioner.class"),
    ("mapreduce.job.queuename", "mapred.job.queue.name"),
    ("mapreduce.job.reduces", "mapred.reduce.tasks"),
    ("mapreduce.map.failures.maxpercent", "mapred.max.map.failures.percent"),
    ("mapreduce.map.input.file", "map.input.file"),
    ("mapreduce.map.input.length", "map.input.length"),
    ("mapreduce.map.input.start", "map.input.start"),
    ("mapreduce.map.maxattempts", "mapred.map.max.attempts"),
    ("mapreduce.map.output.key.class", "mapred.mapoutput.key.class"),
    ("mapreduce.map.output.key.field.separator", "map.output.key.field.separator"),
    ("mapreduce.map.output.value.class", "mapred.mapoutput.value.class"),
    ("mapreduce.map.speculative", "mapred.map.tasks.speculative.execution"),
    ("mapreduce.output.fileoutputformat.compress", "mapred.output.compress"),
    ("mapreduce.output.fileoutputformat.compress.codec", "mapred.output.compression.codec"),
    ("mapreduce.output.fileoutputformat.outputdir", "mapred.output.dir"),
    ("mapreduce.output.textoutputformat.separator", "mapred.textoutputformat.separator"),
    ("mapreduce.partition.keycomparator.options", "mapred.text.key.comparator.options"),
    ("mapreduce.partition.keypartitioner.fields", "num.key.fields.for.partition"),
    ("mapreduce.partition.keypartitioner.options", "mapred.text.key.partitioner.options"),
    ("mapreduce.reduce.failures.maxpercent", "mapred.max.reduce.failures.percent"),
    ("mapreduce.reduce.maxattempts", "mapred.reduce.max.attempts"),
    ("mapreduce.reduce.speculative", "mapred.reduce.tasks.speculative.execution"),
    ("mapreduce.task.attempt.id", "mapred.task.id"),
    ("mapreduce.task.id", "mapred.tip.id"),
    ("mapreduce.task.ismap", "mapred.task.is.map"),
    ("mapreduce.task.partition", "mapred.task.partition"),
    ("mapreduce.task.timeout", "mapred.task.timeout"),
];

pub(super) fn current(name: &str) -> &str {
    RENAMED.iter().find(|(_, old)| *old == name).map_or(name, |(new, _)| new)
}

/// The environment variables of a setting: one for its current name, and one for a deprecated name.
pub(super) fn variables(name: &str) -> impl Iterator<Item = String> {
    let name = current(name);
    let old = RENAMED.iter().find(|(new, _)| *new == name).map(|(_, old)| *old);
    let names = [name].into_iter().chain(old);
    names.map(|name| name.replace(|letter: char| !letter.is_ascii_alphanumeric(), "_"))
}
