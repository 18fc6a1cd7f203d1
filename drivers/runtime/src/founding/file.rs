//! The file `founding.toml`. It is separate from `identity.toml`, in which earlier releases refuse
//! unknown keys.

use std::io;
use std::path::Path;

use serde::{Deserialize, Serialize};
use synod_founding::{Stage, State};

use crate::SealedFile;

pub(super) const NAME: &str = "founding.toml";

/// The only key of the file.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Written {
    /// The id, once it is chosen.
    Founding(String),
    /// The encoded promises of a node that knows no id yet.
    Undecided(Vec<u8>),
}

/// Returns `None` if neither the file nor its copy exists.
pub(super) fn read(dir: &Path) -> io::Result<Option<State>> {
    let file = SealedFile::of_log(dir, NAME);
    let text = file.read(is_valid)?.or_else(|| file.read_copy());
    let malformed = || io::Error::new(io::ErrorKind::InvalidData, "it names no founding");
    text.map(|text| parse(&text).ok_or_else(malformed)).transpose()
}

/// Repairs the file from its copy, or the copy from the file.
pub(super) fn refresh(dir: &Path) {
    SealedFile::of_log(dir, NAME).refresh(is_valid);
}

pub(super) fn write(dir: &Path, state: State) -> io::Result<()> {
    // A volume that was missing may have been mounted over the running node's directory.
    if let Some(State { stage: Stage::Founded(id), .. }) = read(dir)?
        && state.stage.id() != Some(id)
    {
        return Err(io::Error::other(format!("{} now belongs to founding {id}", dir.display())));
    }

    let written = match state.stage.id() {
        Some(id) => Written::Founding(id.to_string()),
        None => Written::Undecided(synod_codec::to_vec(&state)),
    };
    SealedFile::of_log(dir, NAME).write(&toml::to_string(&written).map_err(io::Error::other)?)
}

fn is_valid(text: &str) -> bool {
    parse(text).is_some()
}

fn parse(text: &str) -> Option<State> {
    match toml::from_str(text).ok()? {
        Written::Founding(id) => Some(State::new(Stage::Founded(id.parse().ok()?))),
        Written::Undecided(state) => synod_codec::decode(&state).ok(),
    }
}
