//! The text of a script: its digest, its `#!lua` line, and its compilation.

use mlua::chunk::ChunkMode;
use mlua::{Function, Lua, Table};
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use synod_error::{Context, ErrorMessage, bail};

/// The compiler cannot be interrupted, and takes quadratic time for a long chain of `or`.
const MAX_SOURCE_BYTES: usize = 128 << 10;
/// The name of scripts in error messages.
pub(crate) const CHUNK_NAME: &str = "@user_script";

/// A SHA-1 digest in lower-case hexadecimal.
pub(crate) type Sha = [u8; 40];

pub(crate) fn sha1_hex(bytes: &[u8]) -> Sha {
    let mut sha = [0; 40];
    hex::encode_to_slice(digest(&SHA1_FOR_LEGACY_USE_ONLY, bytes), &mut sha)
        .expect("a SHA-1 digest has 20 bytes");
    sha
}

pub(crate) fn parse_sha(text: &[u8]) -> Option<Sha> {
    Some(Sha::try_from(text).ok()?.map(|digit| digit.to_ascii_lowercase()))
}

/// The flags of a script that starts with `#!lua`.
#[derive(Clone, Copy, Default)]
pub(crate) struct Shebang {
    pub(crate) no_writes: bool,
    pub(crate) no_cluster: bool,
    pub(crate) allows_oom: bool,
    pub(crate) allows_cross_slot: bool,
}

/// Splits a script into its flags and its code. The code keeps its line numbers.
fn split_shebang(source: &[u8]) -> Result<(Option<Shebang>, &[u8]), ErrorMessage> {
    if !source.starts_with(b"#!") {
        return Ok((None, source));
    }
    let end = source.iter().position(|&byte| byte == b'\n').ok_or("ERR Invalid script shebang")?;
    let line = String::from_utf8_lossy(&source[..end]);
    let mut words = line.split_whitespace();
    if let Some(engine) = words.next().filter(|engine| *engine != "#!lua") {
        bail!("ERR Unexpected engine in script shebang: {engine}");
    }
    let mut shebang = Shebang::default();
    for word in words {
        let flags = word.strip_prefix("flags=");
        let flags = flags.ok_or_else(|| format!("ERR Unknown lua shebang option: {word}"))?;
        for flag in flags.split_terminator(',') {
            match flag {
                "no-writes" => shebang.no_writes = true,
                "allow-oom" => shebang.allows_oom = true,
                "allow-cross-slot-keys" => shebang.allows_cross_slot = true,
                // Scripts run on primaries only, which are never stale.
                "allow-stale" => {}
                "no-cluster" => shebang.no_cluster = true,
                _ => bail!("ERR Unexpected flag in script shebang: {flag}"),
            }
        }
    }
    Ok((Some(shebang), &source[end..]))
}

/// A script that is ready to run.
pub(crate) struct Compiled {
    pub(crate) function: Function,
    pub(crate) shebang: Option<Shebang>,
}

/// Compiles a client's script, with `globals` as its environment. The error is the reply.
pub(crate) fn compile_script(
    lua: &Lua,
    source: &[u8],
    globals: &Table,
) -> Result<Compiled, ErrorMessage> {
    let (shebang, code) = split_shebang(source)?;
    let function = compile(lua, code, CHUNK_NAME, globals)
        .context("ERR Error compiling script (new function)")?;
    Ok(Compiled { function, shebang })
}

/// Compiles source text. Bytecode is refused, because Lua does not verify it.
pub(crate) fn compile(
    lua: &Lua,
    code: &[u8],
    name: &str,
    globals: &Table,
) -> Result<Function, ErrorMessage> {
    if code.len() > MAX_SOURCE_BYTES {
        bail!("the script is longer than {MAX_SOURCE_BYTES} bytes");
    }
    if code.first() == Some(&0x1b) {
        bail!("attempt to load a binary chunk");
    }
    // The parser of Lua 5.1 does not protect the chunk's name from the collector.
    lua.gc_stop();
    let chunk = lua.load(code).set_name(name).set_mode(ChunkMode::Text);
    let function = chunk.set_environment(globals.clone()).into_function();
    lua.gc_restart();
    function.map_err(|error| match error {
        mlua::Error::SyntaxError { message, .. } => message.into(),
        other => ErrorMessage::new(other),
    })
}
