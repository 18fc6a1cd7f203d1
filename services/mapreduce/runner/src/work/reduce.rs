//! A reduce task: merges its partition of every map's output, and writes a part of the result.

use synod_mapreduce_core::{Counters, Failure, Output};

use super::lines::Lines;
use super::{TaskContext, catch_panic, merged, program};
use crate::builtin::sort;
use crate::failure::Try;
use crate::functions::Emit;
use crate::sort::source::{Source, by_key};
use crate::{Code, Order};

pub(super) fn run(context: &TaskContext<'_>) -> Try<Output> {
    let TaskContext { plan, work, .. } = context;
    let path = context.output_path();
    let command = plan.program(work.attempt.task.phase);
    if let Some(settings) = &plan.spec.streaming {
        return program::streaming::reduce(context, settings, command, &path);
    }
    if let Some(command) = command {
        return program::reduce(context, command, &path);
    }
    let mut lines = Lines::create(&path)?;
    let mut merge = merged::open(context)?;
    let mut counters = Counters::new();
    let is_copied = match plan.spec.code {
        // The lines of a mapper without a reducer.
        Code::Programs { .. } => true,
        Code::Sort(order) => sort::is_copied(&plan.spec, order),
        _ => false,
    };
    if is_copied {
        while merge.advance()? {
            let (start, rest) = program::line_of(&plan.spec, &merge);
            lines.line(start, rest)?;
        }
        return Ok(Output { sizes: vec![lines.finish()?], counters });
    }
    let mut out = Emit::new(&mut lines, &mut counters);
    if let Code::Sort(order @ Order { is_unique: false, .. }) = plan.spec.code {
        sort::print_all(&plan.spec, order, work.attempt.task, &mut merge, &mut out)?;
        return Ok(Output { sizes: vec![lines.finish()?], counters });
    }
    let mut code = context.code();
    by_key(&mut merge, |key, values| {
        let reduced = catch_panic(|| {
            let reduced = code.reduce(key, values, &mut out);
            reduced.map_err(|error| Failure::Task(error.to_string()))
        });
        if let Some(failure) = out.failure.take() {
            return Err(failure);
        }
        let Err(failure) = reduced else { return Ok(()) };
        let key = String::from_utf8_lossy(&key[..key.len().min(80)]);
        let failure = Failure::Task(format!("{failure}, at the key {key:?}"));
        if context.try_skip(&mut out, &failure) { Ok(()) } else { Err(failure) }
    })?;
    catch_panic(|| code.end(&mut out).map_err(|error| Failure::Task(error.to_string())))?;
    if let Some(failure) = out.failure.take() {
        return Err(failure);
    }
    Ok(Output { sizes: vec![lines.finish()?], counters })
}
