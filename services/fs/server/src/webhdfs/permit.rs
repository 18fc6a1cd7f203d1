//! Checks the permissions of operations. The node does the work under its own identity, so this is
//! the only check. Paths are matched with a trailing `/`, as in the file system's own protocol.

use synod_fs_client::{Path, SNAPSHOTS};
use synod_rights::{Kind, Names};

use crate::webhdfs::{Call, Exception};

impl Call {
    /// Checks the caller's permission. Every method other than `GET` counts as a write.
    pub(crate) fn permit(&self, method: &str, operation: &str) -> Result<(), Exception> {
        let may = |kind: Kind, path: &Path| {
            let allowed = self.caller.may(kind.on("fs", Names::One(name(path).as_bytes())));
            allowed.map_err(|denial| Exception::denied(&denial))
        };
        let writes = self.caller.has(Kind::Write.on("fs", Names::One(name(&self.path).as_bytes())));
        match (method, operation) {
            (
                "GET",
                "GETHOMEDIRECTORY" | "GETTRASHROOT" | "GETSERVERDEFAULTS" | "GETDELEGATIONTOKEN",
            ) => Ok(()),
            ("GET", "GETFILESTATUS") if writes => Ok(()),
            ("GET", "GETSTATUS") => may(Kind::Read, &Path::root()),
            ("GET", _) => may(Kind::Read, &self.path),
            // Each of the next three shows the contents under another name.
            (_, "RENAME") => {
                may(Kind::Write, &self.path)?;
                may(Kind::Read, &self.path)?;
                may(Kind::Write, &self.required("destination")?)
            }
            (_, "CONCAT") => {
                may(Kind::Write, &self.path)?;
                self.sources()?.iter().try_for_each(|source| {
                    may(Kind::Write, source).and_then(|()| may(Kind::Read, source))
                })
            }
            (_, "CREATESNAPSHOT" | "RENAMESNAPSHOT") => {
                may(Kind::Read, &self.path)?;
                may(Kind::Write, &self.path.join(SNAPSHOTS)?)
            }
            _ => may(Kind::Write, &self.path),
        }
    }
}

fn name(path: &Path) -> String {
    format!("{}/", path.as_str().trim_end_matches('/'))
}
