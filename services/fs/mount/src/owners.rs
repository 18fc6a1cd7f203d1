//! Translates between the numbers and the names of users and groups, by this machine's databases.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::Mutex;

use nix::unistd::{Gid, Group, Uid, User};
use synod_fs_client::inode::{Owner, Stat};
use synod_io::sync::lock;

/// Maximum number of entries in each cache. A full cache is emptied.
const MAX_CACHED: usize = 4_096;

#[derive(Default)]
pub(crate) struct Owners {
    user_names: Mutex<HashMap<u32, String>>,
    group_names: Mutex<HashMap<u32, String>>,
    uids: Mutex<HashMap<String, u32>>,
    gids: Mutex<HashMap<String, u32>>,
}

impl Owners {
    pub(crate) fn user(&self, uid: u32) -> Owner {
        let find = || User::from_uid(Uid::from_raw(uid)).ok().flatten().map(|user| user.name);
        let name = cached(&self.user_names, &uid, || find().unwrap_or_else(|| uid.to_string()));
        Owner { name, id: Some(uid) }
    }

    pub(crate) fn group(&self, gid: u32) -> Owner {
        let find = || Group::from_gid(Gid::from_raw(gid)).ok().flatten().map(|group| group.name);
        let name = cached(&self.group_names, &gid, || find().unwrap_or_else(|| gid.to_string()));
        Owner { name, id: Some(gid) }
    }

    /// The owner's number. A name that this machine does not know belongs to the mounting user.
    pub(crate) fn uid(&self, stat: &Stat) -> u32 {
        let name = &stat.status.access.owner;
        let find =
            || User::from_name(name).ok().flatten().map_or(Uid::effective(), |user| user.uid);
        stat.uid.unwrap_or_else(|| cached(&self.uids, name, || find().as_raw()))
    }

    /// Like `uid`, for the group.
    pub(crate) fn gid(&self, stat: &Stat) -> u32 {
        let name = &stat.status.access.group;
        let find =
            || Group::from_name(name).ok().flatten().map_or(Gid::effective(), |group| group.gid);
        stat.gid.unwrap_or_else(|| cached(&self.gids, name, || find().as_raw()))
    }
}

fn cached<K: Clone + Eq + Hash, V: Clone>(
    cache: &Mutex<HashMap<K, V>>,
    key: &K,
    find: impl FnOnce() -> V,
) -> V {
    if let Some(value) = lock(cache).get(key) {
        return value.clone();
    }
    let (value, mut cache) = (find(), lock(cache));
    if cache.len() >= MAX_CACHED {
        cache.clear();
    }
    cache.insert(key.clone(), value.clone());
    value
}
