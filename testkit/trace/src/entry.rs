//! Log entries, parsed from a simulation's trace or from a node's text or JSON log.

use serde_json::{Map, Value, json};
use tracing::Level;

use crate::moment::Moment;
use crate::topic::Topic;

/// An entry of a log or trace.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Entry {
    /// The timestamp. `None` if neither this line nor an earlier one in its file has one.
    pub at: Option<Moment>,
    /// The node that logged the entry or is its subject, if any.
    pub node: Option<String>,
    pub level: Level,
    pub topic: Topic,
    /// The message. Engine effects are indented.
    pub text: String,
}

impl Entry {
    /// Converts the entry to JSON. `begin` is the start of the trace.
    pub fn as_json(&self, begin: Moment) -> Value {
        let node =
            self.node.as_ref().map(|name| match name.strip_prefix('n').map(str::parse::<u64>) {
                Some(Ok(id)) => json!(id),
                _ => json!(name),
            });
        let at = self.at.filter(|_| begin != Moment::default());
        json!({
            "time": at.map(|at| at.to_string()),
            "seconds": self.at.map(|at| at.since(begin).as_secs_f64()),
            "node": node,
            "topic": self.topic.name(),
            "level": self.level.as_str().to_lowercase(),
            "text": self.text.trim_start(),
        })
    }
}

/// The producer of a file, which determines its format.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Writer {
    /// A simulation, which traces all nodes.
    Simulation,
    /// `synod torture`, which logs the faults that it injects.
    Torture,
    Node(String),
}

impl Writer {
    /// Guesses the producer of a file from its name `stem` and its `beginning`.
    pub fn of(stem: &str, beginning: &str) -> Self {
        if beginning.lines().any(|line| traced(line).is_some()) {
            return Self::Simulation;
        }
        if stem == "torture" {
            return Self::Torture;
        }
        let id = |text: &str| {
            let end =
                text.find(|character: char| !character.is_ascii_digit()).unwrap_or(text.len());
            Some(format!("n{}", &text[..end])).filter(|_| end > 0)
        };
        let named = stem.strip_prefix("node").and_then(id);
        // A node logs its id when it starts serving.
        let logged_id = || {
            let markers = [" node=", "\"node\":"];
            markers.iter().find_map(|marker| beginning.split(marker).nth(1).and_then(id))
        };
        Self::Node(named.or_else(logged_id).unwrap_or_else(|| stem.to_owned()))
    }

    /// Parses a line. A line without a timestamp gets the timestamp `last`.
    pub fn read(&self, line: &str, last: Option<Moment>) -> Entry {
        let (parsed, node) = match self {
            Self::Simulation => (traced(line), None),
            Self::Torture => (logged(line), None),
            Self::Node(name) => (logged(line).or_else(|| logged_as_json(line)), Some(name.clone())),
        };
        if let Some(entry) = parsed {
            return Entry { node: entry.node.or(node), ..entry };
        }
        // A final error or panic message bypasses the logger.
        let is_end = line.starts_with("error: ") || line.starts_with("thread '");
        let (level, topic) =
            if is_end { (Level::ERROR, Topic::Faults) } else { (Level::INFO, Topic::Other) };
        Entry { at: last, node, level, topic, text: line.to_owned() }
    }
}

/// Parses a trace line, which has the time, the node if any, and the event:
/// `0.002190315 n4 life 1 begins with 0 records`.
fn traced(line: &str) -> Option<Entry> {
    let (seconds, rest) = line.trim_start().split_once(' ')?;
    let at = Moment::read_seconds(seconds).filter(|_| seconds.contains('.'))?;
    let (node, text) = match rest.split_once(' ')? {
        ("", _) => (None, rest.trim_start()),
        // Node names are padded to four characters.
        (node, text) => {
            let padding = 4_usize.saturating_sub(node.len());
            (Some(node.to_owned()), text.get(padding..)?)
        }
    };
    let topic = Topic::of(None, text);
    Some(Entry { at: Some(at), node, level: Level::INFO, topic, text: text.to_owned() })
}

/// `2026-12-18T19:21:42.191925Z  INFO synod_runtime::recovery: replayed records=0 groups=1`
fn logged(line: &str) -> Option<Entry> {
    let (stamp, rest) = line.split_once(' ')?;
    let at = Moment::read(stamp)?;
    let (level, rest) = rest.trim_start().split_once(' ')?;
    let (module, text) = match rest.split_once(": ") {
        Some((module, text)) if !module.contains(' ') => (Some(module), text),
        _ => (None, rest),
    };
    Some(node_entry(at, level.parse().ok()?, module, text))
}

/// Parses a JSON log line: `timestamp`, `level`, `target`, `message` and further fields.
fn logged_as_json(line: &str) -> Option<Entry> {
    if !line.starts_with('{') {
        return None;
    }
    let mut fields: Map<String, Value> = serde_json::from_str(line).ok()?;
    let mut take = |name| match fields.remove(name) {
        Some(Value::String(text)) => Some(text),
        _ => None,
    };
    let at = Moment::read(&take("timestamp")?)?;
    let level = take("level")?.parse().ok()?;
    let (module, mut text) = (take("target"), take("message").unwrap_or_default());
    for (name, value) in &fields {
        let value = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        text += &format!(" {name}={value}");
    }
    Some(node_entry(at, level, module.as_deref(), &text))
}

fn node_entry(at: Moment, level: Level, module: Option<&str>, text: &str) -> Entry {
    let topic = Topic::of(Some(module.unwrap_or_default()), text);
    let text = leadership(text).unwrap_or_else(|| text.replace(" group=g0", ""));
    Entry { at: Some(at), node: None, level, topic, text }
}

/// Rewrites `leadership role=follower leader=Some(n2) epoch=1` in the wording of simulation traces.
fn leadership(text: &str) -> Option<String> {
    let fields = text.strip_prefix("leadership ")?;
    let field = |name| fields.split(' ').find_map(|field| field.strip_prefix(name));
    let (role, epoch) = (field("role=")?, field("epoch=")?);
    let leader = field("leader=Some(").map(|leader| leader.trim_end_matches(')'));
    let led = leader.map_or(String::new(), |leader| format!(", led by {leader}"));
    let group = field("group=").filter(|group| *group != "g0");
    let of = group.map_or(String::new(), |group| format!(" group={group}"));
    Some(format!("{role} in epoch {epoch}{led}{of}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SERVING: &str =
        "2026-12-18T19:21:42.209761Z  INFO synod::commands::node: serving node=4 pid=4852";

    fn node() -> Writer {
        Writer::Node("n4".into())
    }

    #[test]
    fn the_writer_is_detected_from_the_name_or_the_first_lines() {
        assert_eq!(Writer::of("node4", ""), node());
        assert_eq!(Writer::of("machine", SERVING), node());
        assert_eq!(
            Writer::of("machine", "{\"message\":\"serving\",\"node\":4,\"pid\":4852}"),
            node()
        );
        assert_eq!(Writer::of("machine", "hello"), Writer::Node("machine".into()));
        assert_eq!(Writer::of("node4", "noise\n   0.002190315 n4   start\n"), Writer::Simulation);
    }

    #[test]
    fn a_trace_names_the_node_or_nobody() {
        let read = |line| {
            let Entry { at, node, topic, text, .. } = Writer::Simulation.read(line, None);
            (at.map(|at| at.0), node, topic, text)
        };
        let n4 = || Some("n4".to_owned());
        assert_eq!(
            read("  12.002190315 n4       send n1 now Vote t1 last 0@0"),
            (Some(12_002_190_315), n4(), Topic::Votes, "    send n1 now Vote t1 last 0@0".into())
        );
        assert_eq!(
            read("   0.500000000      partition heals"),
            (Some(500_000_000), None, Topic::Faults, "partition heals".into())
        );
        assert_eq!(read(" point  times"), (None, None, Topic::Other, " point  times".into()));
    }

    #[test]
    fn text_and_json_lines_parse_alike() {
        let text = "2026-12-18T19:21:42.603807Z  INFO synod_runtime::outlets: leadership group=g0 \
                    role=follower leader=Some(n2) epoch=1";
        let json = "{\"timestamp\":\"2026-12-18T19:21:42.603807Z\",\"level\":\"INFO\",\"message\":\
                    \"leadership\",\"group\":\"g0\",\"role\":\"follower\",\"leader\":\"Some(n2)\",\"epoch\":\
                    \"1\",\"target\":\"synod_runtime::outlets\"}";
        let entry = node().read(text, None);
        assert_eq!(entry, node().read(json, None));
        assert_eq!((entry.topic, &*entry.text), (Topic::Leader, "follower in epoch 1, led by n2"));
        let of_another = node().read(&text.replace("g0", "g1"), None).text;
        assert_eq!(of_another, "follower in epoch 1, led by n2 group=g1");
        let begin = Moment::read("2026-12-18T19:21:42Z").unwrap();
        assert_eq!(
            entry.as_json(begin),
            json!({ "time": "2026-12-18T19:21:42.603807Z", "seconds": 0.603807, "node": 4,
                    "topic": "leader", "level": "info", "text": "follower in epoch 1, led by n2" })
        );
    }

    #[test]
    fn foreign_lines_get_the_previous_timestamp() {
        let last = Some(Moment(7));
        let read = |line| node().read(line, last);
        let torn = read("2026-12-18T19:21:42.6038");
        assert_eq!((torn.at, torn.topic, torn.node), (last, Topic::Other, Some("n4".into())));
        let end = read("error: the disk is gone");
        assert_eq!((end.at, end.topic, end.level), (last, Topic::Faults, Level::ERROR));
        assert_eq!(read("{\"half\": ").text, "{\"half\": ");
    }
}
