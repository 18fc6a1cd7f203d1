//! Invariants for runs that check nothing.

use crate::{Engine, Invariants};

/// A checker that accepts every run.
#[derive(Clone, Copy, Hash, Debug, Default)]
pub struct Unchecked;

impl<E: Engine> Invariants<E> for Unchecked {}
