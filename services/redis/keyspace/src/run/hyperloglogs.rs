//! Commands on strings that estimate the number of distinct elements.

use crate::formats::hyperloglog::{Added, Registers, add};

use super::{Outcome, Run};
use crate::effect::Op;
use crate::reply::Reply;

impl Run<'_> {
    pub(super) fn pfadd(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        let key = self.key(args[1]);
        let added = add(self.text(key)?, &args[2..]).map_err(|error| error.to_string())?;
        reply.integer((!matches!(added, Added::Unchanged)).into());
        match added {
            Added::Unchanged => {}
            Added::Replaced(text) => self.commit(Op::Replace, key, 0, &[&text]),
            Added::Patches(patches) => {
                for (offset, bytes) in patches {
                    self.change(Op::Patch, key, offset as u64, &[&bytes]);
                }
                self.keyspace.notify(b'$', "pfadd", key.name);
            }
        }
        Ok(())
    }

    /// `PFCOUNT` of one key.
    pub(super) fn pfcount(&mut self, name: &[u8], reply: &mut Reply<'_>) -> Outcome {
        let key = self.key(name);
        let count = match (self.text(key)?, self.keyspace.store.count(key)) {
            (None, _) => 0,
            (Some(_), Some(count)) => count,
            (Some(text), None) => {
                let count = Registers::read(text).map_err(|error| error.to_string())?.count();
                self.keyspace.store.keep_count(key, count);
                count
            }
        };
        reply.integer(count as i64);
        Ok(())
    }

    /// `PFMERGE` stores the union of its keys, and `PFCOUNT` counts it.
    pub(super) fn pfmerge(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        let mut union = Registers::default();
        for name in &args[1..] {
            let key = self.key(name);
            if let Some(text) = self.text(key)? {
                union.merge(&Registers::read(text).map_err(|error| error.to_string())?);
            }
        }
        if self.command.is_write() {
            let key = self.key(args[1]);
            self.commit(Op::Replace, key, 0, &[&union.write()]);
            reply.ok();
        } else {
            reply.integer(union.count() as i64);
        }
        Ok(())
    }
}
