//! The table of permissions in the manual, which decides what each request must need.

use std::sync::LazyLock;

use super::Findings;
use super::endpoints::ENDPOINTS;

static PAGE: LazyLock<String> = LazyLock::new(|| {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/operate/security.md");
    std::fs::read_to_string(path).unwrap()
});

/// The requests that need one kind of permission on one service.
pub(super) struct Cell {
    pub(super) service: &'static str,
    pub(super) kind: &'static str,
    text: &'static str,
}

impl Cell {
    fn lists(&self, service: &str, words: &str) -> bool {
        self.service == service && self.text.split([',', ';']).any(|item| item.trim() == words)
    }
}

fn cells() -> Vec<Cell> {
    let lines = PAGE.lines().skip_while(|line| !line.starts_with("| service (prefix) |"));
    let mut rows = lines.map_while(|line| Some(Vec::from_iter(line.strip_prefix('|')?.split('|'))));
    let header = rows.next().expect("the page has the table");
    let name = |text: &'static str| text.split('`').nth(1);

    let mut cells = Vec::new();
    for row in rows {
        let Some(service) = name(row[0]) else { continue };
        for (&heading, text) in header.iter().zip(row).filter(|(_, text)| !text.trim().is_empty()) {
            cells.extend(name(heading).map(|kind| Cell { service, kind, text }));
        }
    }
    cells
}

pub(super) fn cell(service: &str, words: &str) -> Cell {
    let found = cells().into_iter().find(|cell| cell.lists(service, words));
    found.unwrap_or_else(|| panic!("the reference does not list {words:?} for {service}"))
}

/// The other kinds in the row of `cell` that do not include its kind.
pub(super) fn other_kinds(cell: &Cell) -> Vec<&'static str> {
    let row = cells().into_iter().filter(|other| other.service == cell.service);
    row.map(|other| other.kind).filter(|kind| ![cell.kind, "admin"].contains(kind)).collect()
}

/// The cells for which no endpoint has a request.
pub(super) fn untried() -> Findings {
    let is_tried = |cell: &Cell| {
        ENDPOINTS.iter().any(|endpoint| {
            endpoint.requests.iter().any(|(words, ..)| cell.lists(endpoint.row, words))
        })
    };
    let untried = cells().into_iter().filter(|cell| !is_tried(cell));
    untried.map(|cell| format!("no request tries {} on {}", cell.kind, cell.service)).collect()
}
