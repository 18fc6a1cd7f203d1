//! Expands the shell's patterns `*`, `?` and `[...]` against the file system.
//!
//! As in a shell, a wildcard matches neither `/` nor a leading dot, and a pattern without a match
//! stands for itself. A name that exists is never a pattern, so a file called `a[1]` needs no escapes.

use glob::{MatchOptions, Pattern};
use synod_cli::exit::{Exit, Result};
use synod_fs_client::{Client, Path};

use crate::About;
use crate::plan::refuse;

const WILDCARDS: [char; 3] = ['*', '?', '['];
const SHELL: MatchOptions = MatchOptions {
    case_sensitive: true,
    require_literal_separator: true,
    require_literal_leading_dot: true,
};

/// The paths that `patterns` stand for. The matches of each pattern are sorted.
pub(crate) async fn expand(client: &Client, patterns: &[Path]) -> Result<Vec<Path>> {
    let mut paths = Vec::new();
    for pattern in patterns {
        let is_literal = !pattern.as_str().contains(WILDCARDS)
            || client.find(pattern).await.about(pattern)?.is_some();
        let found = if is_literal { Vec::new() } else { matches(client, pattern).await? };
        if found.is_empty() {
            paths.push(pattern.clone());
        }
        paths.extend(found);
    }
    Ok(paths)
}

/// Runs `act` on each path. As with the shell's commands, a failure at one path is reported and does
/// not stop the others, unless the cluster does not answer. The last failure is the result.
pub(crate) async fn for_each(
    paths: &[Path],
    act: impl AsyncFn(&Path) -> Result<()>,
    json: bool,
) -> Result<()> {
    let mut last = None;
    for path in paths {
        let Err(failure) = act(path).await else { continue };
        let goes_on = matches!(failure.exit, Exit::No | Exit::Usage | Exit::NotDone);
        if let Some(earlier) = last.replace(failure) {
            earlier.in_json(json).report();
        }
        if !goes_on {
            break;
        }
    }
    last.map_or(Ok(()), Err)
}

async fn matches(client: &Client, pattern: &Path) -> Result<Vec<Path>> {
    if pattern.as_str().contains("[:") && pattern.as_str().contains(":]") {
        return refuse(pattern, "classes such as [:digit:] are not supported; write [0-9]");
    }
    let names: Vec<&str> = pattern.names().collect();
    let first = names.iter().position(|name| name.contains(WILDCARDS)).unwrap_or(names.len());
    // The directories above the first wildcard are not looked at: the user may have no right to.
    let base = names[..first]
        .iter()
        .try_fold(Path::root(), |base, name| base.join(name))
        .about(pattern)?;
    if !client.find(&base).await.about(&base)?.is_some_and(|status| status.is_directory()) {
        return Ok(Vec::new());
    }
    let mut paths = vec![base];
    for (depth, name) in names.iter().enumerate().skip(first) {
        let (matcher, is_last) = (compile(name), depth + 1 == names.len());
        for directory in std::mem::take(&mut paths) {
            let literal = directory.join(name).about(pattern)?;
            let entries = match (client.find(&literal).await.about(&literal)?, &matcher) {
                (Some(status), _) => vec![((*name).to_owned(), status)],
                (None, Some(matcher)) => {
                    let mut entries = client.list(&directory).await.about(&directory)?;
                    entries.retain(|(name, _)| matcher.matches_with(name, SHELL));
                    entries
                }
                (None, None) => Vec::new(),
            };
            for (name, _) in entries.iter().filter(|(_, status)| is_last || status.is_directory()) {
                paths.push(directory.join(name).about(name)?);
            }
        }
    }
    Ok(paths)
}

/// Translates one name of a pattern from the shell's syntax. `None` if the name is no pattern.
fn compile(name: &str) -> Option<Pattern> {
    let (mut translated, mut letters) = (String::new(), name.chars().peekable());
    while let Some(letter) = letters.next() {
        match letter {
            '\\' => translated += &Pattern::escape(&letters.next().unwrap_or('\\').to_string()),
            '*' if letters.peek() == Some(&'*') => {}
            '[' if letters.next_if_eq(&'^').is_some() => translated += "[!",
            letter => translated.push(letter),
        }
    }
    Pattern::new(&translated).ok().filter(|_| name.contains(WILDCARDS))
}
