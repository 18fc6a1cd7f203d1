//! Paths and names on the virtual disk. No path leads out of the directory that it starts in.

use alloc::string::{String, ToString};
use alloc::vec;
use alloc::vec::Vec;

use super::{Body, Directory, Disk, INODE_BYTES};
use crate::Errno;

const MAX_NAME_BYTES: usize = 255;
const MAX_PATH_BYTES: usize = 4096;
const MAX_SYMLINKS: u32 = 40;

#[derive(Debug)]
pub(crate) struct Resolved {
    /// The directory and the name in it; `None` if the path ends in `.` or `..`.
    name: Option<(u64, String)>,
    pub(crate) inode: Option<u64>,
    /// Whether the path ends in a slash.
    wants_directory: bool,
}

impl Resolved {
    pub(crate) fn existing(&self) -> Result<u64, Errno> {
        self.inode.ok_or(Errno::Noent)
    }

    fn named(&self) -> Result<(u64, &str), Errno> {
        self.name.as_ref().map(|(directory, name)| (*directory, &**name)).ok_or(Errno::Inval)
    }

    fn vacant(&self) -> Result<(u64, &str), Errno> {
        if self.inode.is_some() { Err(Errno::Exist) } else { self.named() }
    }
}

/// Puts the parts of a path on a stack, the first on top.
fn push<'a>(rest: &mut Vec<&'a str>, path: &'a str) -> Result<(), Errno> {
    match path {
        "" => return Err(Errno::Noent),
        _ if path.len() > MAX_PATH_BYTES => return Err(Errno::Nametoolong),
        _ if path.contains('\0') => return Err(Errno::Inval),
        _ if path.starts_with('/') => return Err(Errno::Perm),
        _ => rest.extend(path.rsplit('/').filter(|part| !part.is_empty())),
    }
    Ok(())
}

impl Disk {
    /// Resolves a path from the directory `base`. `follow` also follows a symbolic link at the end.
    pub(crate) fn resolve(&self, base: u64, path: &str, follow: bool) -> Result<Resolved, Errno> {
        let wants_directory = path.ends_with('/');
        let (mut above, mut here, mut rest, mut symlinks) = (vec![], base, vec![], 0);
        push(&mut rest, path)?;
        while let Some(part) = rest.pop() {
            let directory = self.directory(here)?;
            match part {
                "." => continue,
                ".." => {
                    here = above.pop().ok_or(Errno::Perm)?;
                    continue;
                }
                _ if part.len() > MAX_NAME_BYTES => return Err(Errno::Nametoolong),
                _ => {}
            }
            let inode = directory.get(part);
            let is_last = rest.is_empty();
            match inode.map(|inode| &self.inode(inode).body) {
                Some(Body::Symlink(target)) if !is_last || follow || wants_directory => {
                    symlinks += 1;
                    if symlinks > MAX_SYMLINKS {
                        return Err(Errno::Loop);
                    }
                    push(&mut rest, target)?;
                }
                Some(Body::File(_)) if wants_directory => return Err(Errno::Notdir),
                _ if is_last => {
                    return Ok(Resolved {
                        name: Some((here, part.to_string())),
                        inode,
                        wants_directory,
                    });
                }
                _ => above.push(core::mem::replace(&mut here, inode.ok_or(Errno::Noent)?)),
            }
        }
        Ok(Resolved { name: None, inode: Some(here), wants_directory })
    }

    pub(crate) fn create(&mut self, resolved: &Resolved, body: Body) -> Result<u64, Errno> {
        let (directory, name) = resolved.vacant()?;
        if resolved.wants_directory && !matches!(body, Body::Directory(_)) {
            return Err(Errno::Noent);
        }
        if let Body::Symlink(target) = &body {
            push(&mut Vec::new(), target)?;
        }
        self.check_name(directory, body.size_bytes())?;
        let inode = self.allocate(body);
        self.attach(directory, name, inode);
        Ok(inode)
    }

    pub(crate) fn link(&mut self, inode: u64, resolved: &Resolved) -> Result<(), Errno> {
        let (directory, name) = resolved.vacant()?;
        if self.directory(inode).is_ok() {
            return Err(Errno::Perm);
        }
        if resolved.wants_directory && !self.is_format_1() {
            return Err(Errno::Noent);
        }
        self.check_name(directory, 0)?;
        self.attach(directory, name, inode);
        Ok(())
    }

    pub(crate) fn remove(&mut self, resolved: &Resolved, is_directory: bool) -> Result<(), Errno> {
        match (self.directory(resolved.existing()?), is_directory) {
            (Ok(_), false) => return Err(Errno::Isdir),
            (Err(errno), true) => return Err(errno),
            (Ok(directory), true) if !directory.entries.is_empty() => return Err(Errno::Notempty),
            (Ok(_), true) | (Err(_), false) => {}
        }
        let (directory, name) = resolved.named()?;
        self.detach(directory, name);
        Ok(())
    }

    pub(crate) fn rename(&mut self, from: &Resolved, to: &Resolved) -> Result<(), Errno> {
        let (inode, old, new) = (from.existing()?, from.named()?, to.named()?);
        if to.inode == Some(inode) {
            return Ok(());
        }
        if self.inode(new.0).links == 0 {
            return Err(Errno::Noent);
        }
        let mut ancestor = new.0;
        while ancestor != inode && self.directory(ancestor)?.parent != ancestor {
            ancestor = self.directory(ancestor)?.parent;
        }
        if ancestor == inode {
            return Err(Errno::Inval);
        }
        if let Some(replaced) = to.inode {
            let replaced_mode = self.inode(replaced).mode;
            self.remove(to, self.directory(inode).is_ok())?;
            // A guest cannot set a mode, so a new version of a private file would become public.
            self.inode_mut(inode).mode = self.inode(inode).mode.or(replaced_mode);
        }
        self.attach(new.0, new.1, inode);
        self.detach(old.0, old.1);
        Ok(())
    }

    /// Checks that an entry with `bytes` of content can be added. A removed directory accepts none.
    fn check_name(&self, directory: u64, bytes: u64) -> Result<(), Errno> {
        if self.inode(directory).links == 0 {
            return Err(Errno::Noent);
        }
        self.check_room(INODE_BYTES + bytes)
    }

    pub(super) fn attach(&mut self, parent: u64, name: &str, number: u64) {
        let cookie = self.number();
        let directory = self.modify(parent);
        directory.cookies.insert(name.to_string(), cookie);
        directory.entries.insert(cookie, (name.to_string(), number));
        self.names.insert((number, parent, cookie));
        self.dirty.add_name(parent, name);
        self.used_bytes += INODE_BYTES;
        let inode = self.inode_mut(number);
        inode.links += 1;
        if let Body::Directory(directory) = &mut inode.body {
            directory.parent = parent;
        }
    }

    fn detach(&mut self, parent: u64, name: &str) {
        let directory = self.modify(parent);
        let cookie = directory.cookies.remove(name).expect("the name was just resolved");
        let (_, number) = directory.entries.remove(&cookie).expect("each cookie has an entry");
        self.names.remove(&(number, parent, cookie));
        self.dirty.remove_name(parent, name);
        // SQLite commits by removing its journal, and many programs rename a synced file into
        // place. Neither needs to sync the directory for the host to see the result.
        self.is_sync_due |= self.inode(number).is_synced;
        self.used_bytes -= INODE_BYTES;
        self.inode_mut(number).links -= 1;
        self.reclaim(number);
    }

    fn modify(&mut self, number: u64) -> &mut Directory {
        self.mark(number);
        let now_ns = self.now_ns;
        let inode = self.inode_mut(number);
        inode.modified_ns = now_ns;
        let Body::Directory(directory) = &mut inode.body else {
            unreachable!("a parent is a directory")
        };
        directory
    }
}
