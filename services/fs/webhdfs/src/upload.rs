//! `CREATE` and `APPEND`.

use std::time::Duration;

use axum::BoxError;
use axum::body::Body;
use futures_util::StreamExt;
use synod_files::{Change, Client, Error, File, Layout, Path, Refusal, check_visible};
use synod_io::random;
use tokio::time::timeout;

use crate::contents::begin_transfer;
use crate::{Call, Exception, Reply, empty};

/// Maximum pause within an upload. Hadoop keeps an upload open while its task computes.
const SILENCE: Duration = Duration::from_secs(600);

impl Call {
    pub(crate) async fn create(&self, body: Body) -> Reply {
        check_visible(&self.path)?;
        let (access, replace, usual) =
            (self.access(0o644)?, self.flag("overwrite")?, Layout::default());
        // Hadoop asks for blocks of 128 MiB by default.
        let block_bytes = self.optional("blocksize")?.unwrap_or(u64::MAX);
        let layout = Layout {
            copies: self.optional("replication")?.unwrap_or(usual.copies),
            chunk_bytes: block_bytes.min(usual.chunk_bytes.into()) as u32,
        };
        if !self.is_redirected()? {
            return match self.client.find(&self.path).await? {
                Some(status) if status.is_directory() || !replace => Err(Refusal::Exists.into()),
                Some(_) | None => self.redirect(None),
            };
        }
        let (permit, client, path) =
            (begin_transfer().await?, self.client.clone(), self.path.clone());
        // The request's future is dropped when the client disconnects, but the rollback must still run.
        let creation = tokio::spawn(async move {
            let _permit = permit;
            let has_replaced = replace && client.find(&path).await?.is_some();
            let file = client.create_as(&path, layout, access, replace).await?;
            let Err(error) = write(body, &file).await else {
                return Ok(file.check_not_deleted().await?);
            };
            // After a conflict the file holds another client's acknowledged bytes.
            let is_removed = !is_conflict(&error)
                && roll_back(&client, &path, &file, has_replaced).await.is_ok();
            Err(match is_removed {
                true => Exception::io(format!("the upload failed, and was undone: {error}")),
                false => incomplete(&error),
            })
        });
        creation.await.expect("an upload does not panic")?;
        self.created()
    }

    pub(crate) async fn append(&self, body: Body) -> Reply {
        let file = self.file().await?;
        if !self.is_redirected()? {
            return self.redirect(None);
        }
        let _permit = begin_transfer().await?;
        write(body, &file).await.map_err(|error| incomplete(&error))?;
        empty(file.check_not_deleted().await)
    }
}

/// Writes the body at the end of the file.
async fn write(body: Body, file: &File) -> Result<(), BoxError> {
    let (mut pieces, mut writer) = (body.into_data_stream(), file.extender());
    while let Some(piece) = timeout(SILENCE, pieces.next()).await? {
        writer.write(piece?).await?;
    }
    Ok(writer.finish().await?)
}

fn is_conflict(error: &BoxError) -> bool {
    match error.downcast_ref() {
        Some(Error::Partial(_, cause)) => **cause == Error::Conflict,
        cause => cause == Some(&Error::Conflict),
    }
}

/// This exception invites no retry, since a part may have been written.
fn incomplete(error: &BoxError) -> Exception {
    Exception::io(format!("the upload is incomplete: {error}"))
}

/// Moves the file of a failed upload to the trash, and brings back the file that it replaced.
async fn roll_back(
    client: &Client,
    path: &Path,
    file: &File,
    has_replaced: bool,
) -> Result<(), Error> {
    if !file.is(&client.status(path).await?) {
        return Err(Error::Deleted);
    }
    // Under its own name it would be the file that `Undelete` brings back.
    let aside = path.parent().join(&format!(".failed-upload-{:016x}", random::u64()))?;
    client.change(path, Change::Rename { to: aside.clone(), replace: false }).await?;
    client.change(&aside, Change::Delete { recursive: false }).await?;
    if has_replaced { client.change(path, Change::Undelete).await } else { Ok(()) }
}
