//! The environment variables that describe the job and the task to a program.

use std::ffi::OsString;
use std::path::Path;

use synod_mapreduce_core::{Attempt, Phase};

use super::streaming::Invocation;
use super::{names, splits};
use crate::plan::Plan;

/// The variables of an attempt, under Hadoop's current and deprecated names.
pub(crate) fn of_attempt(plan: &Plan, attempt: Attempt) -> Vec<(String, OsString)> {
    let streaming = plan.spec.streaming.as_deref();
    let is_hadoop = streaming.is_some_and(|streaming| streaming.invocation == Invocation::Hadoop);
    let path = |path: &Path| if is_hadoop { uri(path) } else { path.into() };
    let task = attempt.task;
    let is_map = task.phase == Phase::Map;
    let [job_id, task_id, attempt_id] = if is_hadoop {
        let job = format!("0_{:0>4}", plan.id);
        let task = format!("{job}_{}_{:06}", if is_map { 'm' } else { 'r' }, task.number);
        let number = u64::from(attempt.epoch) * 1_000_000_000 + u64::from(attempt.nth);
        [format!("job_{job}"), format!("task_{task}"), format!("attempt_{task}_{number}")]
    } else {
        [plan.id.clone(), task.to_string(), attempt.to_string()]
    };
    let mut settings: Vec<(&str, OsString)> = vec![
        ("mapreduce.job.id", job_id.into()),
        ("mapreduce.task.id", task_id.into()),
        ("mapreduce.task.attempt.id", attempt_id.into()),
        ("mapreduce.task.partition", task.number.to_string().into()),
        ("mapreduce.task.ismap", is_map.to_string().into()),
        ("mapreduce.job.maps", plan.splits.len().to_string().into()),
        ("mapreduce.job.reduces", plan.reduces.to_string().into()),
    ];
    if let Some(output) = &plan.spec.output {
        settings.push(("mapreduce.output.fileoutputformat.outputdir", path(output)));
    }
    if is_map && let Some(piece) = plan.splits[task.number as usize].first() {
        let file = &plan.files[piece.file as usize];
        let range = match streaming {
            Some(_) => splits::hadoop_range(piece, file.bytes),
            None => piece.offset..piece.offset + piece.bytes,
        };
        settings.push(("mapreduce.map.input.file", path(&file.path)));
        settings.push(("mapreduce.map.input.start", range.start.to_string().into()));
        settings.push(("mapreduce.map.input.length", (range.end - range.start).to_string().into()));
    }
    let mut variables = Vec::new();
    for (name, value) in settings {
        variables.extend(names::variables(name).map(|variable| (variable, value.clone())));
    }
    variables
}

/// A file's name as Hadoop writes it.
fn uri(path: &Path) -> OsString {
    if let Some((_, within)) = crate::store::split_remote(path) {
        return format!("hdfs://{within}").into();
    }
    let mut uri = OsString::from("file:");
    uri.push(path);
    uri
}
