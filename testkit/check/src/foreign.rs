//! Models defined outside this crate. A service supplies its own model, and its recorded histories
//! are then read, checked, explained and drawn like any other.

use std::fmt::{Debug, Display};

use serde::de::DeserializeOwned;

use crate::file::{self, Placed, ReadError};
use crate::recorded::{Parameters, Report, Size, size};
use crate::recording::Place;
use crate::source::Source;
use crate::{Model, Operation, Progress, vacuous};

/// An external model and the name that identifies it in history files.
#[derive(Clone, Copy)]
pub struct Foreign {
    name: &'static str,
    about: &'static str,
    read: fn(&Source) -> Result<Read, ReadError>,
}

/// A parsed history and the position of each operation in the text.
pub(crate) type Read = (Box<dyn Judged>, Vec<Place>);

/// A type-erased history of an external model.
pub(crate) trait Judged {
    fn size(&self) -> Size;
    fn shows_write(&self) -> bool;
    fn find(
        &self,
        ask: &Parameters<'_>,
        progress: &mut dyn FnMut(Progress),
    ) -> (Report, Vec<usize>);
}

impl Foreign {
    /// Describes the model `M` with a name and a short description.
    pub const fn new<M>(name: &'static str, about: &'static str) -> Self
    where
        M: Model<Input: DeserializeOwned + Display, Output: DeserializeOwned + Display>,
        M: Default + 'static,
    {
        let read = |source: &Source| {
            let (operations, indexes): Placed<_> = file::operations(source, |_| Ok(()))?;
            let history: Box<dyn Judged> = Box::new(History::<M>(M::default(), operations));
            Ok((history, indexes))
        };
        Self { name, about, read }
    }

    /// The model's name in history files.
    pub fn name(&self) -> &'static str {
        self.name
    }

    /// A short description of the model.
    pub fn about(&self) -> &'static str {
        self.about
    }

    pub(crate) fn read(&self, source: &Source) -> Result<Read, ReadError> {
        (self.read)(source)
    }
}

impl Debug for Foreign {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name)
    }
}

struct History<M: Model>(M, Vec<Operation<M::Input, M::Output>>);

impl<M: Model<Input: Display, Output: Display>> Judged for History<M> {
    fn size(&self) -> Size {
        size(&self.0, &self.1)
    }

    fn shows_write(&self) -> bool {
        vacuous::shows_write(&self.0, &self.1, 0)
    }

    fn find(
        &self,
        ask: &Parameters<'_>,
        progress: &mut dyn FnMut(Progress),
    ) -> (Report, Vec<usize>) {
        ask.of(&self.0, &self.1, progress)
    }
}
