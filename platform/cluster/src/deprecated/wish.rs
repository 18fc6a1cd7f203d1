//! [`LocalOptions`] under its first name, with the five fields that it had then.

#![allow(deprecated)]

use std::ops::Deref;
use std::sync::Mutex;

use synod_engines::EngineName;
use synod_io::sync::lock;

use crate::LocalOptions;

/// A `&Wish` is accepted wherever a `&LocalOptions` is. The conversion of each distinct
/// value is made once, and kept until the process ends.
#[deprecated(note = "use `LocalOptions`")]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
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
        static CONVERTED: Mutex<Vec<(Wish, &LocalOptions)>> = Mutex::new(Vec::new());

        let mut converted = lock(&CONVERTED);
        if let Some(&(_, options)) = converted.iter().find(|(wish, _)| wish == self) {
            return options;
        }
        let options: &'static LocalOptions = Box::leak(Box::new(LocalOptions::from(self.clone())));
        converted.push((self.clone(), options));
        options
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

        assert!(std::ptr::eq::<LocalOptions>(&*first, &*first.clone()), "converted once");

        let dir = tempfile::tempdir().unwrap();
        let made = prepare(dir.path(), &first).unwrap().0;
        assert_eq!(made.nodes.len(), 2);
        assert_eq!(prepare(dir.path(), &second).unwrap().0, made);
        assert_eq!(prepare(dir.path(), &Default::default()).unwrap().0, made);
    }
}
