//! [`LocalOptions`] under its first name, with the five fields that it had then.

#![allow(deprecated)]

use std::ops::Deref;

use synod_engines::EngineName;

use crate::LocalOptions;

/// A `&Wish` is accepted wherever a `&LocalOptions` is. Each such use leaks one small copy.
#[deprecated(note = "use `LocalOptions`")]
#[derive(Clone, Debug, Default)]
pub struct Wish {
    pub services: Vec<String>,
    pub nodes: Option<u64>,
    pub engine: Option<EngineName>,
    pub port: Option<u16>,
    pub restart: bool,
}

impl From<Wish> for LocalOptions {
    fn from(Wish { services, nodes, engine, port, restart }: Wish) -> Self {
        Self { services, nodes, engine, port, restart, safe_cache: false }
    }
}

impl Deref for Wish {
    type Target = LocalOptions;

    fn deref(&self) -> &LocalOptions {
        // A field that owned the copy would break struct literals. Generic parameters in place of
        // `&LocalOptions` would break calls with `&Default::default()`.
        Box::leak(Box::new(self.clone().into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::layout::prepare;

    #[test]
    fn literals_of_both_releases_make_a_cluster() {
        let first =
            Wish { services: vec![], nodes: Some(2), engine: None, port: Some(0), restart: false };
        let Wish { services, nodes, engine, port, restart } = first.clone();
        let second = LocalOptions { services, nodes, engine, port, restart, safe_cache: false };

        let dir = tempfile::tempdir().unwrap();
        let made = prepare(dir.path(), &first).unwrap().0;
        assert_eq!(made.nodes.len(), 2);
        assert_eq!(prepare(dir.path(), &second).unwrap().0, made);
        assert_eq!(prepare(dir.path(), &Default::default()).unwrap().0, made);
    }
}
