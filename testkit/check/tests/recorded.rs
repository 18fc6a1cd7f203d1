//! Histories of every model, as files: those of the reference are read and judged, and what is no such
//! history is refused with its line.

use synod_check::causal::Level;
use synod_check::recorded::{Consistency, Format, History, Kind, Recording};
use synod_check::{DEFAULT_MAX_STEPS, Verdict};

fn read(text: &str, kind: Option<Kind>) -> Result<History, synod_check::file::ReadError> {
    History::read(text.as_bytes(), Format::Synod, kind)
}

/// Start time, end time, request and response.
type Line = (u64, u64, &'static str, &'static str);

fn file(model: &str, operations: &[Line]) -> String {
    let mut text = format!("{{\"history\":\"synod\",\"version\":1,\"model\":\"{model}\"}}\n");
    for (client, (from, to, input, output)) in operations.iter().enumerate() {
        text += &format!(
            "{{\"client\":{client},\"invoked\":{from},\"input\":{input},\
             \"returned\":{{\"at\":{to},\"output\":{output}}}}}\n"
        );
    }
    text
}

/// For each model a legal history, and the answer that makes it illegal.
const EXAMPLES: [(&str, &[Line], &str); 5] = [
    (
        "register",
        &[
            (0, 1, r#"{"write":{"key":"x","value":1}}"#, r#"{"written":{}}"#),
            (2, 3, r#"{"read":{"key":"x"}}"#, r#"{"value":{"value":"1"}}"#),
        ],
        r#"{"value":{"value":null}}"#,
    ),
    (
        "cas",
        &[
            (0, 1, r#"{"write":{"value":"1"}}"#, r#"{"written":{}}"#),
            (2, 3, r#"{"cas":{"expect":"1","value":"2"}}"#, r#"{"written":{}}"#),
        ],
        r#""differs""#,
    ),
    (
        "append",
        &[
            (0, 4, r#"{"append":{"key":"l","element":"a"}}"#, r#""appended""#),
            (0, 4, r#"{"append":{"key":"l","element":"b"}}"#, r#""appended""#),
            (5, 6, r#"{"read":{"key":"l"}}"#, r#"{"list":["b","a"]}"#),
        ],
        r#"{"list":["b"]}"#,
    ),
    (
        "kv",
        &[
            (0, 1, r#"{"put":{"key":"a","value":"1"}}"#, r#"{"written":{}}"#),
            (2, 3, r#"{"put":{"key":"b","value":"2"}}"#, r#"{"written":{}}"#),
            (
                4,
                5,
                r#"{"range":{"from":"a"}}"#,
                r#"{"entries":[{"key":"a","value":"1"},{"key":"b","value":"2"}]}"#,
            ),
        ],
        r#"{"entries":[{"key":"b","value":"2"}]}"#,
    ),
    (
        "queue",
        &[
            (0, 1, r#"{"enqueue":{"key":"q","value":"1"}}"#, r#""enqueued""#),
            (2, 3, r#"{"enqueue":{"key":"q","value":"2"}}"#, r#""enqueued""#),
            (4, 5, r#"{"dequeue":{"key":"q"}}"#, r#"{"dequeued":"1"}"#),
        ],
        r#"{"dequeued":"2"}"#,
    ),
];

#[test]
fn an_example_of_every_model_is_checked() {
    assert_eq!(EXAMPLES.len() + 1, Kind::ALL.len(), "multicast is apart");
    for (model, operations, wrong) in EXAMPLES {
        let judge = |operations: &[_]| {
            let history = read(&file(model, operations), None).expect(model);
            assert_eq!(history.size().operations, operations.len());
            history.judge(Consistency::Linearizable, DEFAULT_MAX_STEPS)
        };
        assert!(judge(operations).verdict.is_ok(), "{model}");
        let mut spoiled = operations.to_vec();
        spoiled.last_mut().unwrap().3 = wrong;
        let report = judge(&spoiled);
        assert!(matches!(report.verdict, Verdict::Illegal(_)), "{model}: {}", report.verdict);
        assert!(report.story.is_some() && report.svg.unwrap().ends_with("</svg>\n"));
    }
}

/// Two processes deliver two messages in different orders.
const MULTICAST: &str = r#"{"history":"synod","version":1,"model":"multicast"}
{"process":1,"does":{"send":{"message":"a"}}}
{"process":2,"does":{"send":{"message":"b","to":[1,2]}}}
{"process":1,"does":{"deliver":{"message":"a"}}}
{"process":1,"does":{"deliver":{"message":"b"}}}
{"process":2,"does":{"deliver":{"message":"b"}}}
{"process":2,"does":{"deliver":{"message":"a"}}}
{"process":3,"does":"crash"}
"#;

#[test]
fn messages_are_checked_by_the_rules_of_messages() {
    let history = read(MULTICAST, None).expect("a history");
    let judge = |name: &str| history.judge(name.parse().unwrap(), DEFAULT_MAX_STEPS);
    assert_eq!((history.size().operations, history.size().clients), (7, 3));
    assert!(history.judge(history.usual(), 1).verdict.is_ok());
    for kept in ["reliable", "uniform", "fifo", "causal"] {
        assert!(judge(kept).verdict.is_ok(), "{kept}");
    }
    let total = judge("total");
    assert!(matches!(total.verdict, Verdict::Illegal(_)));
    assert!(total.story.unwrap().contains("\"a\", \"b\""));
    assert!(matches!(judge("linearizable").verdict, Verdict::Unknown { .. }));
    assert!(matches!(judge("session").verdict, Verdict::Unknown { .. }));
}

#[test]
fn a_register_is_checked_by_every_consistency_of_operations() {
    let (model, operations, _) = EXAMPLES[0];
    let history = read(&file(model, operations), None).expect("a history");
    for (consistency, name, _) in Consistency::ALL {
        let verdict = history.judge(consistency, DEFAULT_MAX_STEPS).verdict;
        match consistency {
            Consistency::Delivery(_) => assert!(matches!(verdict, Verdict::Unknown { .. })),
            _ => assert!(verdict.is_ok(), "{name}: {verdict}"),
        }
    }
}

#[test]
fn a_history_of_another_model_is_refused_with_its_line() {
    for (kind, name, _) in Kind::ALL {
        for (model, operations, _) in EXAMPLES {
            let fits = name == model
                || kind == Kind::Kv && ["register", "cas"].contains(&model)
                || kind == Kind::Cas && model == "register";
            let text = file(model, operations);
            match read(&text, Some(kind)) {
                Ok(_) => assert!(fits, "{model} as {name}"),
                Err(error) => {
                    assert!(!fits && error.line >= 2, "{model} as {name}: {error}");
                    assert!(error.why.contains("--model"), "{error}");
                }
            }
        }
    }
    let error = read(&file("tree", &[]), None).err().expect("no such model");
    assert!(error.line == 1 && error.why.contains("register, cas, append"), "{error}");
}

/// Returns a write and a read of a register, in every notation.
fn notations(written: &str, found: &str) -> Vec<(&'static str, String)> {
    let events = [
        ("0", "invoke", "write", written),
        ("0", "ok", "write", written),
        ("1", "invoke", "read", "nil"),
        ("1", "ok", "read", found),
    ];
    let each = |write: fn(&(&str, &str, &str, &str)) -> String| events.iter().map(write);
    let edn = |(process, kind, asks, value): &(&str, &str, &str, &str)| {
        format!("{{:process {process}, :type :{kind}, :f :{asks}, :value {value}}}")
    };
    let json = |(process, kind, asks, value): &(&str, &str, &str, &str)| {
        let value = value.replace("nil", "null");
        format!(
            "{{\"process\": {process}, \"type\": \"{kind}\", \"f\": \"{asks}\", \"value\": {value}}}"
        )
    };
    let tabs = |(process, kind, asks, value): &(&str, &str, &str, &str)| {
        format!("{process}\t:{kind}\t:{asks}\t{value}\n")
    };
    let log = |(process, kind, asks, value): &(&str, &str, &str, &str)| {
        format!(
            "2026-02-26 23:39:01,300{{GMT}}\tINFO\t[jepsen worker 1] jepsen.util: \
             {process}\t:{kind}\t:{asks}\t{value}\n"
        )
    };
    let edn: Vec<_> = each(edn).collect();
    let json: Vec<_> = each(json).collect();
    let tabs: String = each(tabs).collect();
    vec![
        ("maps, one a line", edn.join("\n")),
        ("maps on one line", edn.join(" ")),
        ("a vector", format!("[{}]\n", edn.join("\n "))),
        ("a list with remarks", format!("; recorded\n({}) ; all\n", edn.join(" ; so\n"))),
        ("records", edn.iter().map(|it| format!("#jepsen.history.Op{it}\n")).collect()),
        ("pretty-printed maps", edn.join("\n").replace(", ", ",\n ")),
        ("Windows lines", format!("\u{feff}{}\r\n\r\n", edn.join("\r\n"))),
        ("numbered, sorted by process", {
            let numbered = |(n, it): (usize, &String)| it.replace('}', &format!(", :index {n}}}"));
            edn.iter().enumerate().map(numbered).rev().collect()
        }),
        ("JSON lines", json.join("\n")),
        ("a JSON array", format!(" [{}]", json.join(",\n"))),
        ("pretty-printed JSON", format!("[\n{}\n]\n", json.join(",\n").replace(", ", ",\n  "))),
        ("history.txt", tabs.clone()),
        ("blanks for tabs", tabs.replace('\t', "   ")),
        ("jepsen.log", {
            let other =
                "2026-02-26 23:39:01,300{GMT}\tINFO\t[main] jepsen.core: Running test:\n {:a 1}\n";
            format!("{other}{}{other}", each(log).collect::<String>())
        }),
    ]
}

#[test]
fn a_history_is_the_same_in_every_notation() {
    for (written, found, is_sound) in [
        ("1", "1", true),
        ("1", "2", false),
        ("1", "nil", false),
        ("1", "\"1\"", false),
        ("1", "1.0", true),
        ("\"a b\"", "\"a b\"", true),
        ("\"\"", "\"\"", true),
        ("nil", "nil", true),
        ("[1 2 3]", "[1 2 3]", true),
    ] {
        for (notation, text) in notations(written, found) {
            if notation.contains("JSON") && written.starts_with('[') {
                continue;
            }
            let recording = Recording::read(text.as_bytes(), None, None)
                .unwrap_or_else(|error| panic!("{notation}: {error}\n{text}"));
            let size = recording.size();
            assert_eq!((size.operations, size.clients, size.keys), (2, 2, 1), "{notation}");
            let judged = recording.judge(recording.usual(), DEFAULT_MAX_STEPS, &mut |_| ());
            let seen = format!("{notation}: {written} and {found} is {}\n{text}", judged.verdict);
            assert_eq!(judged.verdict.is_ok(), is_sound, "{seen}");
            assert!(is_sound || matches!(judged.verdict, Verdict::Illegal(_)), "{seen}");
        }
    }
}

fn judge(text: &str) -> synod_check::recorded::Judgement {
    let recording = Recording::read(text.as_bytes(), None, None).expect(text);
    recording.judge(recording.usual(), DEFAULT_MAX_STEPS, &mut |_| ())
}

#[test]
fn keys_are_a_field_or_the_first_of_all_pairs() {
    let keyed = |found: &str| {
        format!(
            "{{:process 0, :type :invoke, :f :write, :key \"a\", :value 1}}\n\
             {{:process 0, :type :ok, :f :write, :key \"a\", :value 1}}\n\
             {{:process 1, :type :invoke, :f :read, :key \"b\", :value nil}}\n\
             {{:process 1, :type :ok, :f :read, :key \"b\", :value {found}}}\n"
        )
    };
    assert!(judge(&keyed("nil")).verdict.is_ok());
    let stale = judge(&keyed("1"));
    assert_eq!(stale.key.as_deref(), Some("\"b\""), "of the other key");
    let operations: Vec<_> = stale.operations.iter().map(ToString::to_string).collect();
    assert_eq!(operations, ["lines 3, 4  process 1  :read \"b\" 1"]);
    // Keys given as pairs, with one response missing its key.
    let pairs = keyed("nil").replace(":key \"a\", :value 1", ":value [a 1]");
    let pairs = pairs.replace(":key \"b\", :value nil}\n{", ":value [b nil]}\n{");
    assert!(judge(&pairs.replace(":key \"b\", ", "")).verdict.is_ok());
    // A register may hold pairs. A read without a key shows that they are not keys.
    let pair = notations("[1 2]", "[3 4]").remove(0).1;
    assert!(matches!(judge(&pair).verdict, Verdict::Illegal(_)));
}

#[test]
fn a_violation_quotes_the_fewest_operations_from_the_file() {
    // Values are written again and again, so that a search must find it, among many that have no part in it.
    let mut text = String::new();
    for round in 0..40 {
        let value = round % 3;
        text += &format!("0 :invoke :write {value}\n1 :invoke :read nil\n0 :ok :write {value}\n");
        text += &format!("1 :ok :read {value}\n2 :invoke :read nil\n");
        text += &format!("2 :ok :read {}\n", if round == 30 { 2 } else { value });
    }
    let found = judge(&text);
    let lines: Vec<_> = found.operations.iter().map(|operation| &operation.lines[..]).collect();
    assert_eq!(lines, [&[175, 177][..], &[181, 183], &[185, 186]], "{:?}", found.story);
    assert_eq!(found.operations[2].operation, ":read 2");
    let story = found.story.unwrap();
    assert!(story.ends_with("none can:\n  lines 185, 186  process 2  :read 2\n"), "{story}");
}

#[test]
fn a_counterexample_omits_other_reads_if_one_is_enough() {
    let asked = [":append \"a\"", ":append \"b\"", ":append \"c\"", ":get \"abc\"", ":get \"ab\""];
    let text = asked.map(|asks| format!("0 :invoke {asks}\n0 :ok {asks}\n")).concat();
    let found = judge(&text).operations;
    let found: Vec<_> = found.iter().map(|it| &it.operation[..]).collect();
    assert_eq!(found[..2], [":append \"a\"", ":append \"b\""]);
    assert!(found.len() == 4 && found[3] == ":get \"ab\"", "{found:?}");
}

#[test]
fn nil_is_an_ordinary_value_once_it_is_written() {
    let history = |asks: &str, found: &str| {
        format!(
            "0 :invoke :write 1\n0 :ok :write 1\n0 :invoke {asks}\n0 :ok {asks}\n\
             1 :invoke :read nil\n1 :ok :read {found}\n"
        )
    };
    for asks in [":write nil", ":delete nil", ":cas [1 nil]"] {
        assert!(judge(&history(asks, "nil")).verdict.is_ok(), "{asks}");
        assert!(!judge(&history(asks, "1")).verdict.is_ok(), "{asks}");
    }
    // A store of appendable text returns the empty string for a missing key.
    let text = |found: &str| {
        format!(
            "0 :invoke :get nil\n0 :ok :get \"\"\n0 :invoke :append \"a\"\n0 :ok :append \"a\"\n\
             0 :invoke :append \"b\"\n0 :ok :append \"b\"\n0 :invoke :get nil\n0 :ok :get \"{found}\"\n"
        )
    };
    assert!(judge(&text("ab")).verdict.is_ok());
    assert!(matches!(judge(&text("a")).verdict, Verdict::Illegal(_)));
}

#[test]
fn mutexes_lists_and_sets_are_checked() {
    let history = |events: &[&str]| events.join("\n");
    let mutex = |last: &str| {
        history(&[
            "0 :invoke :acquire",
            "0 :ok :acquire",
            "1 :invoke :acquire",
            last,
            "0 :invoke :release",
            "0 :ok :release",
        ])
    };
    assert!(judge(&mutex("1 :fail :acquire nil :already-held")).verdict.is_ok());
    assert!(matches!(judge(&mutex("1 :ok :acquire")).verdict, Verdict::Illegal(_)));
    let list = |found: &str| {
        history(&[
            "0 :invoke :append 1",
            "0 :ok :append 1",
            "1 :invoke :append 2",
            "1 :ok :append 2",
            "2 :invoke :read nil",
            &format!("2 :ok :read {found}"),
        ])
    };
    assert!(judge(&list("[1 2]")).verdict.is_ok());
    assert!(matches!(judge(&list("[2 1]")).verdict, Verdict::Illegal(_)));
    let set = |found: &str| list(found).replace(":append", ":add");
    assert!(judge(&set("#{2 1}")).verdict.is_ok());
    for wrong in ["#{2}", "[1 2 2]", "[1 2 3]", "nil"] {
        assert!(matches!(judge(&set(wrong)).verdict, Verdict::Illegal(_)), "{wrong}");
    }
    let queue = "0 :invoke :enqueue 1\n0 :ok :enqueue 1\n1 :invoke :dequeue\n1 :ok :dequeue 1\n";
    let error = Recording::read(queue.as_bytes(), None, None).err().expect("which queue?");
    assert!(error.why.contains("--model queue"), "{error}");
    let recording = Recording::read(queue.as_bytes(), None, Some(Kind::Queue)).unwrap();
    assert!(recording.judge(recording.usual(), 100, &mut |_| ()).verdict.is_ok());
}

/// Each transaction by its own process, one after the other, unless the same time is given.
fn transactions(all: &[(&str, u64, u64)]) -> String {
    let mut events = Vec::new();
    for (process, (steps, from, to)) in all.iter().enumerate() {
        let event =
            |kind| format!("{{:process {process}, :type {kind}, :f :txn, :value [{steps}]}}\n");
        events.extend([(from, event(":invoke")), (to, event(":ok"))]);
    }
    events.sort_by_key(|(time, _)| **time);
    events.into_iter().map(|(_, event)| event).collect()
}

#[test]
fn transactions_are_checked_as_strictly_serializable() {
    let sound: [&[_]; 4] = [
        &[("[:append :x 1] [:r :x [1]]", 1, 2), ("[:r :x [1]] [:append :x 2]", 3, 4)],
        &[("[:append :x 1]", 1, 4), ("[:append :x 2]", 2, 5), ("[:r :x [2 1]]", 6, 7)],
        &[("[:w :x 1]", 1, 2), ("[:w :x 2] [:r :x 2]", 3, 4), ("[:r :x 2]", 5, 6)],
        &[("[:r :x nil] [:w :x 1]", 1, 4), ("[:r :x 1] [:r :y nil]", 2, 5)],
    ];
    for all in sound {
        let judged = judge(&transactions(all));
        assert!(judged.verdict.is_ok(), "{all:?}: {:?}", judged.story);
    }
    let wrong: [&[_]; 9] = [
        // Stale reads, although each response alone is possible.
        &[("[:append :x 1]", 1, 2), ("[:r :x nil]", 3, 4)],
        &[("[:w :x 1]", 1, 2), ("[:w :x 2]", 3, 4), ("[:r :x 1]", 5, 6)],
        // Lists in two orders, with a part in common and without.
        &[
            ("[:append :x 1]", 1, 9),
            ("[:append :x 2]", 1, 9),
            ("[:r :x [1 2]]", 2, 9),
            ("[:r :x [2 1]]", 2, 9),
        ],
        &[
            ("[:append :x 1]", 1, 9),
            ("[:append :x 2]", 1, 9),
            ("[:r :x [1]]", 2, 9),
            ("[:r :x [2]]", 2, 9),
        ],
        // Reads of a duplicate, of an element that was never appended, of half a transaction, and a
        // read that misses its own transaction's write.
        &[("[:append :x 1]", 1, 2), ("[:r :x [1 1]]", 3, 4)],
        &[("[:append :x 1]", 1, 2), ("[:r :x [1 7]]", 3, 4)],
        &[("[:append :x 1] [:append :x 2]", 1, 4), ("[:r :x [1]]", 2, 5)],
        &[("[:append :x 1] [:r :x nil]", 1, 2)],
        // Two that each missed the other.
        &[("[:r :x nil] [:append :y 1]", 1, 5), ("[:r :y nil] [:append :x 1]", 2, 6)],
    ];
    for all in wrong {
        let judged = judge(&transactions(all));
        assert!(matches!(judged.verdict, Verdict::Illegal(_)), "{all:?}: {}", judged.verdict);
        assert!(!judged.operations.is_empty() && judged.story.is_some(), "{all:?}");
    }
    // Under client order alone, a later client may miss earlier writes of others.
    let stale = transactions(&[("[:append :x 1]", 1, 2), ("[:r :x nil]", 3, 4)]);
    let recording = Recording::read(stale.as_bytes(), None, None).unwrap();
    assert!(recording.judge(Consistency::Sequential, 100, &mut |_| ()).verdict.is_ok());
    assert!(!recording.judge(Consistency::Causal(Level::Weak), 100, &mut |_| ()).verdict.is_ok());
}

#[test]
fn events_may_be_numbered_for_each_process_or_name_none() {
    let history = |last: u64| {
        format!(
            "{{:process 1, :index 1, :type :invoke, :value [[:w x 5]]}}\n\
             {{:process 1, :index 2, :type :ok, :value [[:w x 5]]}}\n\
             {{:process 2, :index 1, :type :invoke, :value [[:r x]]}}\n\
             {{:process 2, :index 2, :type :ok, :value [[:r x {last}]]}}\n"
        )
    };
    let nameless = |text: &str| text.replace(":process 1, ", "").replace(":process 2, ", "");
    for text in [history(5), nameless(&history(5))] {
        assert!(judge(&text).verdict.is_ok(), "{text}");
    }
    // By the numbers alone, the read would be during the write.
    let stale = history(5).replace("[:r x 5]", "[:r x nil]");
    for text in [nameless(&stale), stale] {
        assert!(matches!(judge(&text).verdict, Verdict::Illegal(_)), "{text}");
    }
}

#[test]
fn whole_operations_are_read_however_json_is_laid_out() {
    let (model, operations, _) = EXAMPLES[0];
    let lines = file(model, operations);
    let (header, rest) = lines.split_once('\n').unwrap();
    let rest = rest.trim_end();
    let spaced = lines.replace(':', " : ").replace('{', "{ ").replace(',', " ,\n ");
    for text in [
        format!("\u{feff}{lines}\n\n"),
        lines.replace('\n', "\r\n"),
        lines.replace('\n', " "),
        format!("[{},\n{}]", header, rest.replace('\n', ",")),
        format!("[{}]", rest.replace('\n', ",\n")),
        rest.to_owned(),
        spaced,
    ] {
        let recording = Recording::read(text.as_bytes(), None, None).expect(&text);
        assert_eq!(recording.size().operations, 2, "{text}");
        assert!(recording.judge(recording.usual(), 100, &mut |_| ()).verdict.is_ok(), "{text}");
    }
    for (text, line, words) in [
        (format!("{lines}{{\"client\":"), 4, "cut off"),
        (format!("[{},", rest.replace('\n', ",")), 1, "cut off"),
        (format!("{lines}{header}"), 4, "history"),
        (header.to_owned(), 1, "no operations"),
        ("\n \n".into(), 1, "no operations"),
        ("[]".into(), 1, "no operations"),
        ("[{}]".into(), 1, "history"),
    ] {
        let error = Recording::read(text.as_bytes(), None, None).err().expect(&text);
        assert!(error.line == line && error.why.contains(words), "{text}: {error}");
    }
}

#[test]
fn the_result_of_a_read_may_be_a_bare_value() {
    let history = |found: &str| {
        file("register", &[(0, 1, r#"{"write":{"value":1}}"#, r#"{"written":{}}"#)])
            + &format!(
                "{{\"client\":1,\"invoked\":0,\"input\":{{\"read\":{{}}}},\
                 \"returned\":{{\"at\":9,\"output\":{found}}}}}"
            )
    };
    for nothing in ["null", r#"{"value":null}"#, r#"{"value":{"value":null}}"#] {
        assert!(judge(&history(nothing)).verdict.is_ok(), "{nothing}");
    }
    for value in [r#"{"value":"1"}"#, r#"{"value":1}"#, r#"{"value":{"value":"1"}}"#] {
        assert!(judge(&history(value)).verdict.is_ok(), "{value}");
    }
    assert!(!judge(&history(r#"{"value":"2"}"#)).verdict.is_ok());
    for wrong in [r#"{"value":[1]}"#, r#"{"value":{}}"#, "7", r#"{"found":1}"#] {
        let error = Recording::read(history(wrong).as_bytes(), None, None).err().expect(wrong);
        assert_eq!(error.line, 3, "{error}");
    }
    let missing = history("null").replace(",\"output\":null", "");
    assert!(Recording::read(missing.as_bytes(), None, None).is_err(), "no answer is no null");
}
