//! A stub of the WebAssembly engine for builds without it. No program can be loaded.

use crate::guest::{Host, Interrupt};
use crate::snapshot::Frozen;
use crate::{Error, Image, Result};

pub(crate) fn rewrite(_: &[u8], _: &dyn Fn(&str)) -> Result<Vec<u8>> {
    Err(Error::NoEngine)
}

#[derive(Clone)]
pub(crate) struct Program(Instance);

#[derive(Clone)]
pub(crate) enum Instance {}

impl Program {
    pub(crate) fn load(_: &Image, _: &dyn Fn(&str)) -> Result<Self> {
        Err(Error::NoEngine)
    }

    pub(crate) fn imports(&self, _: synod_vm_core::Dialect) -> bool {
        match self.0 {}
    }

    pub(crate) fn instantiate(&self, _: Host) -> Result<Instance> {
        match self.0 {}
    }
}

impl Instance {
    pub(crate) fn run(&mut self, _: Option<Frozen>) -> Result<(Interrupt, Option<Frozen>)> {
        match *self {}
    }

    pub(crate) fn parts(&mut self) -> (&mut Host, &mut [u8]) {
        match *self {}
    }
}
