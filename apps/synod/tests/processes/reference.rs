//! Checks the reference and the troubleshooting page against the program's options and messages.

use std::fs;
use std::path::Path;

use crate::manual::root;

/// Every setting of a node's file is on the configuration page.
#[test]
fn every_setting_is_in_the_reference() {
    let page = fs::read_to_string(root().join("docs/reference/config.md")).unwrap();
    let mut sources = String::new();
    for folder in ["services/redis/server/src", "platform/cluster/src", "platform/engines/src"] {
        read_sources(&root().join(folder), &mut sources);
    }
    for settings in ["struct CacheSettings {", "struct LimitSettings {", "struct LogSettings {"] {
        let (_, fields) = sources.split_once(settings).expect("it is there");
        let fields = fields.lines().take_while(|line| *line != "}");
        let fields = fields.filter_map(|line| line.trim().split_once(": "));
        let names = fields.filter(|(name, _)| !name.starts_with("//"));
        let names = names.filter_map(|(name, _)| name.split_whitespace().last());
        let lacking: Vec<_> = names.filter(|name| !page.contains(&format!("`{name}`"))).collect();
        // A node sets the longest command by itself.
        assert!(lacking.iter().all(|name| *name == "max_command_bytes"), "{lacking:?}");
    }
}

/// The messages quoted on the troubleshooting page occur in the sources.
#[test]
fn errors_are_quoted_as_they_are_printed() {
    let mut sources = String::new();
    for folder in ["apps", "core", "drivers", "lab", "platform", "services"] {
        read_sources(&root().join(folder), &mut sources);
    }
    let page = fs::read_to_string(root().join("docs/operate/troubleshooting.md")).unwrap();
    let rows = page.lines().skip_while(|line| !line.contains("it says"));
    let first =
        rows.take_while(|line| !line.contains("look at")).filter_map(|row| row.split('|').nth(1));
    let quoted: Vec<_> = first.flat_map(|cell| cell.split('`').skip(1).step_by(2)).collect();
    assert!(quoted.len() > 20, "{quoted:?}");
    for words in quoted {
        assert!(
            words.split('…').all(|part| sources.contains(part.trim())),
            "nobody says {words:?}"
        );
    }
}

/// Adds the sources below a folder, tests left out, with each text in one line.
fn read_sources(folder: &Path, sources: &mut String) {
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() && !path.ends_with("tests") && !path.ends_with("target") {
            read_sources(&path, sources);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let text = fs::read_to_string(path).unwrap();
            let mut lines = text.split("\\\n");
            sources.push_str(lines.next().unwrap_or_default());
            lines.for_each(|line| sources.push_str(line.trim_start()));
        }
    }
}

#[test]
fn the_wire_reference_names_the_versions_of_both_protocols() {
    use synod_client::wire::HELLO;
    use synod_runtime::PeerVersion;

    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../drivers/runtime/DESIGN.md");
    let page = fs::read_to_string(path).unwrap();
    assert!(page.contains(&format!("| peer protocol | {},", PeerVersion::NEWEST)));
    assert!(page.contains(&format!("| client protocol | {}, and", HELLO.newest.0)));
}
