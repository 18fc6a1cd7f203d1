//! Reads `table.txt`, whose head explains the format.

use std::collections::BTreeMap;

/// The way in which a section's requests are sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Protocol {
    Http,
    Etcd,
    S3,
    Resp,
    ZooKeeper,
    Word,
    Native,
}

#[derive(Default)]
pub(super) struct Table {
    pub(super) sections: Vec<Section>,
    /// The names and values of `let`, of which each may use earlier ones.
    constants: Vec<(&'static str, &'static str)>,
}

pub(super) struct Section {
    pub(super) protocol: Protocol,
    /// Each is a service, or the name under which a node announces a port of that service.
    pub(super) ports: Vec<&'static str>,
    /// Whether the service demands no login in the insecure cluster.
    pub(super) is_open: bool,
    /// The directives, such as `refusal`, with those that precede all sections.
    directives: Vec<(&'static str, &'static str)>,
    pub(super) rows: Vec<Row>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    /// Creates data.
    Plant,
    /// Reads data that refused requests must leave as it is.
    State,
    /// Is sent by every caller.
    Access,
}

pub(super) struct Row {
    pub(super) line: usize,
    pub(super) purpose: Purpose,
    /// The callers that are served. For other purposes, those that the cluster must have.
    pub(super) callers: Vec<&'static str>,
    pub(super) request: &'static str,
    /// Whether the callers that would be served leave the request out.
    pub(super) is_destructive: bool,
    /// A part of the answer to a served request, in place of a status of success.
    pub(super) success: Option<&'static str>,
    /// A part of an answer that counts as a refusal in this row only.
    pub(super) refusal: Option<&'static str>,
    /// A variable, and the text that precedes its value in the answer.
    pub(super) capture: Option<(&'static str, &'static str)>,
}

/// A file of the repository. It is read at run time, so that a change needs no new build.
pub(super) fn read(path: &str) -> &'static str {
    let path = format!("{}/../../{path}", env!("CARGO_MANIFEST_DIR"));
    std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{path}: {error}")).leak()
}

impl Table {
    pub(super) fn read() -> Self {
        let mut table = Self::default();
        let mut groups = BTreeMap::new();
        let mut common = Vec::new();
        for (line, text) in (1..).zip(read("apps/synod/tests/processes/access/table.txt").lines()) {
            let Some((first, rest)) = text.split_once(' ') else { continue };
            let rest = rest.trim();
            let section = table.sections.last_mut();
            match first {
                "#" => {}
                "let" => table.constants.push(rest.split_once(" = ").unwrap()),
                "group" => {
                    let (name, members) = rest.split_once(" = ").unwrap();
                    let members = members_of(members, &groups);
                    groups.insert(name, members);
                }
                "refusal" | "transient" | "volatile" | "commands" => match section {
                    Some(section) => section.directives.push((first, rest)),
                    None => common.push((first, rest)),
                },
                _ if first.starts_with('[') => table.sections.push(Section::new(text, &common)),
                _ => {
                    let rows = rest.split(" | ").map(|text| Row::new(line, first, text, &groups));
                    section.expect("a row belongs to a section").rows.extend(rows);
                }
            }
        }
        table
    }

    pub(super) fn with_constants(&self, text: &str) -> String {
        let constants = self.constants.iter().rev();
        constants.fold(text.into(), |text, (name, value)| text.replace(&format!("${name}"), value))
    }
}

type Groups = BTreeMap<&'static str, Vec<&'static str>>;

/// The callers in a list of callers and groups.
fn members_of(list: &'static str, groups: &Groups) -> Vec<&'static str> {
    let members = |name| groups.get(name).cloned().unwrap_or_else(|| vec![name]);
    list.split(',').flat_map(members).collect()
}

impl Section {
    fn new(head: &'static str, common: &[(&'static str, &'static str)]) -> Self {
        let (inside, after) = head[1..].split_once(']').unwrap();
        let (protocol, ports) = inside.split_once(": ").unwrap();
        let protocol = match protocol {
            "http" => Protocol::Http,
            "etcd" => Protocol::Etcd,
            "s3" => Protocol::S3,
            "resp" => Protocol::Resp,
            "zookeeper" => Protocol::ZooKeeper,
            "word" => Protocol::Word,
            "native" => Protocol::Native,
            other => panic!("there is no protocol {other}"),
        };
        Self {
            protocol,
            ports: ports.split(", ").collect(),
            is_open: after == " open",
            directives: common.to_vec(),
            rows: Vec::new(),
        }
    }

    pub(super) fn values(&self, name: &str) -> Vec<&'static str> {
        let directives = self.directives.iter().filter(|(directive, _)| *directive == name);
        directives.flat_map(|(_, values)| values.split(" | ")).collect()
    }

    /// Whether the answer contains a value of a directive with this name.
    pub(super) fn is(&self, name: &str, answer: &str) -> bool {
        self.values(name).iter().any(|part| answer.contains(part))
    }
}

impl Row {
    fn new(line: usize, first: &'static str, text: &'static str, groups: &Groups) -> Self {
        let mut callers = members_of(first, groups);
        let purpose = match callers[0] {
            "plant" => Purpose::Plant,
            "state" => Purpose::State,
            _ => Purpose::Access,
        };
        if purpose != Purpose::Access {
            callers.remove(0);
        }

        let split = |text: &'static str, mark: &str| match text.split_once(mark) {
            Some((before, after)) => (before, Some(after)),
            None => (text, None),
        };
        let (text, capture) = split(text, " -> ");
        let (text, refusal) = split(text, " =! ");
        let (text, success) = split(text, " => ");
        Self {
            line,
            purpose,
            callers,
            request: text.trim_start_matches('!'),
            is_destructive: text.starts_with('!'),
            success,
            refusal,
            capture: capture.map(|capture| capture.split_once(' ').unwrap()),
        }
    }
}
