//! Jobs that need no code: count, top, sort and grep.

mod count;
mod grep;
mod items;
mod pattern;
pub(crate) mod sort;
mod table;
mod warnings;

use self::pattern::Pattern;
use crate::functions::MapReduce;
use crate::{Code, JobError};

/// Creates a built-in job's code for one task, limited to `max_bytes` of memory. `None` if the job
/// is not built in.
pub(crate) fn make(code: &Code, max_bytes: usize) -> Option<Box<dyn MapReduce>> {
    Some(match code {
        Code::Programs { .. } | Code::Functions => return None,
        Code::Count(items) => Box::new(count::Count::new(items, None, max_bytes)),
        Code::Top(items, most) => Box::new(count::Count::new(items, Some(*most), max_bytes)),
        Code::Sort(order) => Box::new(sort::Sort::new(*order)),
        Code::Grep { pattern, is_inverted } => {
            Box::new(grep::Grep::new(compile_checked(pattern), *is_inverted))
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
