//! Jobs that need no code: count, top, sum, sort and grep.

mod count;
mod doubts;
mod grep;
mod items;
mod pattern;
mod print;
pub(crate) mod sort;
mod sum;
mod table;
pub(crate) mod tabular;

use synod_mapreduce_core::Task;

use self::doubts::Doubts;
use self::pattern::Pattern;
use crate::functions::MapReduce;
use crate::{Code, JobError, Spec};

/// Creates a built-in job's code for one task, limited to `max_bytes` of memory. `None` if the job
/// is not built in. The maps over a table are in [`tabular`] instead.
pub(crate) fn make(spec: &Spec, task: Task, max_bytes: usize) -> Option<Box<dyn MapReduce>> {
    let printer = print::Printer::new(spec, task);
    let doubts = Doubts::new(spec);
    let is_sum = spec.table.as_ref().is_some_and(|table| table.summed.is_some());
    Some(match &spec.code {
        Code::Programs { .. } | Code::Functions => return None,
        Code::Count(_) if is_sum => Box::new(sum::Sum::new(printer)),
        Code::Count(items) => Box::new(count::Count::new(items, None, max_bytes, printer, doubts)),
        Code::Top(items, most) => {
            Box::new(count::Count::new(items, Some(*most), max_bytes, printer, doubts))
        }
        Code::Sort(order) => {
            Box::new(sort::Sort::new(*order, sort::is_plain(spec, *order), printer, doubts))
        }
        Code::Grep { pattern, is_inverted } => {
            Box::new(grep::Grep::new(compile_checked(pattern), *is_inverted, printer, doubts))
        }
    })
}

/// Checks the user's pattern and field numbers.
pub(crate) fn check(code: &Code) -> Result<(), JobError> {
    let pattern = match code {
        Code::Grep { pattern, .. }
        | Code::Count(crate::Items::Matches(pattern))
        | Code::Top(crate::Items::Matches(pattern), _) => pattern,
        Code::Count(crate::Items::Field(0, _))
        | Code::Top(crate::Items::Field(0, _), _)
        | Code::Sort(crate::Order { field: Some(0), .. }) => {
            return Err(JobError::usage("fields are counted from 1"));
        }
        _ => return Ok(()),
    };
    Pattern::new(pattern).map(drop).map_err(|error| JobError::usage(error.to_string()))
}

fn compile_checked(pattern: &str) -> Pattern {
    Pattern::new(pattern).expect("the pattern was compiled before the job began")
}

#[cfg(test)]
mod tests;
