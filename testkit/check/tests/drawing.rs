//! The layout of the SVG timeline: all text is inside its bar and the picture, and no bars overlap.

use synod_check::{Counterexample, Evidence, Operation, draw};

/// Width of a character of DejaVu Sans Mono at 12 pixels, the widest common monospace font.
const CHARACTER_WIDTH: f64 = 7.23;

#[derive(Clone, Copy, Debug)]
struct Area {
    left: f64,
    top: f64,
    right: f64,
    bottom: f64,
}

impl Area {
    fn contains(self, inner: Self) -> bool {
        let across = self.left <= inner.left && inner.right <= self.right;
        across && self.top <= inner.top && inner.bottom <= self.bottom
    }

    fn overlaps(self, other: Self) -> bool {
        let across = self.left < other.right && other.left < self.right;
        across && self.top < other.bottom && other.top < self.bottom
    }
}

fn attribute(element: &str, name: &str) -> f64 {
    let value =
        element.split_once(&format!(" {name}=\"")).and_then(|(_, rest)| rest.split_once('"'));
    value.map_or(0.0, |(number, _)| number.parse().expect("a number"))
}

fn elements<'a>(svg: &'a str, name: &str) -> Vec<&'a str> {
    let rests = svg.split('<').filter_map(|rest| rest.strip_prefix(name));
    rests.filter(|rest| rest.starts_with(' ')).collect()
}

fn rectangles(svg: &str) -> Vec<Area> {
    let area = |element| {
        let [left, top, width, height] =
            ["x", "y", "width", "height"].map(|name| attribute(element, name));
        Area { left, top, right: left + width, bottom: top + height }
    };
    elements(svg, "rect").into_iter().map(area).collect()
}

fn texts(svg: &str) -> Vec<(Area, &str)> {
    let area = |element| {
        let (left, baseline) = (attribute(element, "x"), attribute(element, "y"));
        let (_, text) = element.split_once('>').expect("the tag ends");
        let right = left + text.chars().count() as f64 * CHARACTER_WIDTH;
        (Area { left, top: baseline - 11.0, right, bottom: baseline + 3.0 }, text)
    };
    elements(svg, "text").into_iter().map(area).collect()
}

/// Draws `history` with its last operation as the one that cannot come next.
fn drawn(history: &[Operation<String, String>], state: &str) -> String {
    let last = history.len() - 1;
    let (order, state) = ((0..last).collect(), state.to_owned());
    let evidence = Evidence::Stuck { order, candidates: vec![last], state };
    draw(&Counterexample { about: "key x".into(), evidence }, history)
}

fn assert_legible(svg: &str) {
    let rectangles = rectangles(svg);
    let (picture, bars) = rectangles.split_first().expect("a background");
    for (index, bar) in bars.iter().enumerate() {
        assert!(picture.contains(*bar), "{bar:?} is cut off");
        assert!(!bars[..index].iter().any(|other| other.overlaps(*bar)), "{bar:?} covers a bar");
    }
    for (group, bar) in svg.split("<g>").skip(1).zip(bars) {
        let (label, _) = group.split_once("</g>").expect("the group ends");
        texts(label).iter().for_each(|(area, text)| assert!(bar.contains(*area), "{text}"));
    }
    let texts = texts(svg);
    for (index, (area, text)) in texts.iter().enumerate() {
        assert!(picture.contains(*area), "{text} is cut off");
        assert!(!texts[..index].iter().any(|(other, _)| other.overlaps(*area)), "{text}");
    }
}

#[test]
fn long_labels_and_captions_are_shown_whole() {
    let value = "0123456789".repeat(15);
    let history = [
        Operation::returned(1, 1..=2, format!("write {value}"), "written".into()),
        Operation::returned(u64::MAX, 3..=3, "read".into(), "an older value".into()),
    ];
    let svg = drawn(&history, &value);
    assert_legible(&svg);
    let shown: String = texts(&svg).into_iter().map(|(_, text)| text).collect();
    assert_eq!(shown.matches(&value).count(), 2, "in the caption and in the label");
    assert!(
        svg.contains(">None of the red ones can be next.<") && shown.contains("an older value"),
        "{shown}"
    );
}

#[test]
fn concurrent_and_unanswered_operations_of_many_clients_do_not_overlap() {
    let operation = |number: u64| match number % 7 {
        0 => Operation::unknown(number % 12, number, format!("write {number}")),
        length => {
            let time = number..=number + 5 * length;
            Operation::returned(number % 12, time, "read".into(), "x".repeat(number as usize))
        }
    };
    assert_legible(&drawn(&(0..50).map(operation).collect::<Vec<_>>(), "7"));
}

#[test]
fn a_huge_value_is_abridged_with_a_count_of_the_rest() {
    let history = [Operation::returned(1, 1..=2, "read".into(), "x".repeat(100_000))];
    let svg = drawn(&history, "nothing");
    assert_legible(&svg);
    assert!(svg.contains("more characters</text>") && rectangles(&svg)[0].bottom < 500.0);
}
