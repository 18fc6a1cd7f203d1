//! Draws a violation as an SVG timeline.
//!
//! Each client has one lane, and time runs from left to right. The time axis is not to scale: it
//! keeps the order of all starts and ends, and stretches until each label fits into its bar.
//! Concurrent operations of one client are stacked. Operations in the longest valid order are
//! numbered. Operations that would have to come next, but cannot, are red. Only the end of one
//! key's history is drawn.

mod wrap;

use std::collections::BTreeMap;
use std::fmt::{self, Display, Write};

use crate::{Counterexample, Evidence, Operation};
use wrap::{LINE_HEIGHT, Wrapped};

/// Maximum number of ordered operations drawn, counted from the end of the order.
const SHOWN: usize = 60;

/// Maximum width of a label, in characters.
const LABEL_COLUMNS: usize = 36;
/// Maximum width of the caption, in characters.
const CAPTION_COLUMNS: usize = 110;
/// Maximum number of lines of a label or the caption. The tooltip of a bar has its whole text.
const MAX_LINES: usize = 20;

/// Space around the picture and between its parts, in pixels.
const MARGIN: usize = 12;
/// Space around a label, and between stacked bars, in pixels.
const PADDING: usize = 6;

/// Returns an SVG that shows why `history` is not linearizable.
pub fn draw<I: Display, O: Display>(found: &Counterexample, history: &[Operation<I, O>]) -> String {
    let key = found.about.replacen("key", "", 1);
    draw_as(found, history, &|index| {
        let operation = &history[index];
        let answer = operation.output().map(|output| format!(" → {output}")).unwrap_or_default();
        // All operations have the same key, so omit it.
        let asked = operation.input.to_string().replacen(&key, "", 1);
        (format!("{asked}{answer}"), operation.to_string())
    })
}

/// Like `draw`, but `words` supplies the label and the tooltip of each operation.
pub(crate) fn draw_as<I, O>(
    found: &Counterexample,
    history: &[Operation<I, O>],
    words: &dyn Fn(usize) -> (String, String),
) -> String {
    let Counterexample { about, evidence } = found;
    let (numbered, red, above): (Vec<usize>, &[usize], _) = match evidence {
        Evidence::Stuck { order, candidates, state } => {
            let above = format!(
                "{about}: {} operations have an order, and leave {state}.\nNone of the red ones can be next.",
                order.len()
            );
            (order.clone(), candidates, above)
        }
        Evidence::Described(what) => (Vec::new(), &[], format!("{about}: {what}")),
        Evidence::Cycle(cycle) => {
            let above =
                format!("{about}: each must come before the next, and the last before the first.");
            (cycle.iter().map(|before| before.operation).collect(), &[], above)
        }
    };
    let first = numbered.len().saturating_sub(SHOWN);
    let numbered = (first + 1..).map(Some).zip(&numbered[first..]);
    let bars = numbered.chain(red.iter().map(|index| (None, index))).map(|(number, index)| {
        let (label, title) = words(*index);
        Bar::new(&history[*index], number, &label, title)
    });
    render(&Wrapped::new(&above, CAPTION_COLUMNS, MAX_LINES), &bars.collect::<Vec<_>>())
}

/// A point on the time axis. At equal times starts come first, because such operations are
/// concurrent.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Moment {
    At {
        time: u64,
        is_end: bool,
    },
    /// The end of an operation without a response.
    Never,
}

/// The bar of one operation, with its label and tooltip.
struct Bar {
    client: u64,
    start: Moment,
    end: Moment,
    is_ordered: bool,
    label: Wrapped,
    title: String,
}

impl Bar {
    fn new<I, O>(
        operation: &Operation<I, O>,
        number: Option<usize>,
        label: &str,
        title: String,
    ) -> Self {
        let prefix = number.map(|number| format!("{number}. ")).unwrap_or_default();
        let end = operation.returned.as_ref().map(|returned| returned.at.max(operation.invoked));
        Self {
            client: operation.client,
            start: Moment::At { time: operation.invoked, is_end: false },
            end: end.map_or(Moment::Never, |time| Moment::At { time, is_end: true }),
            is_ordered: number.is_some(),
            label: Wrapped::new(&format!("{prefix}{label}"), LABEL_COLUMNS, MAX_LINES),
            title,
        }
    }

    fn height(&self) -> usize {
        self.label.height() + 2 * PADDING
    }

    /// Draws the bar. Without a response, it is dashed and extends to the right edge.
    fn draw(&self, svg: &mut String, axis: &BTreeMap<Moment, usize>, y: usize) {
        let (x, height) = (axis[&self.start], self.height());
        let width = axis[&self.end] - x;
        let fill = if self.is_ordered { "#cfe3f7" } else { "#f6b6b0" };
        let dashes = if self.end == Moment::Never { " stroke-dasharray=\"4 3\"" } else { "" };
        put(
            svg,
            format_args!(
                "<g><title>{}</title><rect x=\"{x}\" y=\"{y}\" width=\"{width}\" height=\"{height}\" \
                 rx=\"3\" fill=\"{fill}\" stroke=\"#456\"{dashes}/>",
                escaped(&self.title)
            ),
        );
        put_lines(svg, x + PADDING, y + PADDING, &self.label.lines);
        put(svg, format_args!("</g>"));
    }
}

/// The x coordinate of each moment, from `left` on.
fn time_axis(bars: &[Bar], left: usize) -> BTreeMap<Moment, usize> {
    let mut ending: BTreeMap<Moment, Vec<&Bar>> = BTreeMap::new();
    for bar in bars {
        ending.entry(bar.start).or_default();
        ending.entry(bar.end).or_default().push(bar);
    }
    let (mut axis, mut next) = (BTreeMap::new(), left);
    for (moment, bars) in ending {
        let label_ends = bars.iter().map(|bar| axis[&bar.start] + bar.label.width() + 2 * PADDING);
        let x = label_ends.fold(next, usize::max);
        axis.insert(moment, x);
        next = x + MARGIN;
    }
    axis
}

/// Each client's bars, in rows without overlaps.
fn lanes(bars: &[Bar]) -> BTreeMap<u64, Vec<Vec<&Bar>>> {
    let mut by_start: Vec<_> = bars.iter().collect();
    by_start.sort_by_key(|bar| bar.start);
    let mut lanes: BTreeMap<u64, Vec<Vec<&Bar>>> = BTreeMap::new();
    for bar in by_start {
        let rows = lanes.entry(bar.client).or_default();
        match rows.iter_mut().find(|row| row.last().is_some_and(|last| last.end < bar.start)) {
            Some(row) => row.push(bar),
            None => rows.push(vec![bar]),
        }
    }
    lanes
}

fn render(caption: &Wrapped, bars: &[Bar]) -> String {
    let lanes = lanes(bars);
    let name = |client: &u64| format!("client {client}");
    let names_width = lanes.keys().map(|client| wrap::width(&name(client))).max().unwrap_or(0);
    let axis = time_axis(bars, names_width + 2 * MARGIN);
    let width = axis.values().copied().fold(MARGIN + caption.width(), usize::max) + MARGIN;
    let mut body = String::new();
    put_lines(&mut body, MARGIN, MARGIN, &caption.lines);
    let mut y = caption.height() + 2 * MARGIN;
    for (client, rows) in &lanes {
        put(&mut body, format_args!("<path d=\"M0 {y}H{width}\" stroke=\"#ddd\"/>"));
        y += PADDING;
        put_lines(&mut body, MARGIN, y + PADDING, &[name(client)]);
        for row in rows {
            row.iter().for_each(|bar| bar.draw(&mut body, &axis, y));
            y += row.iter().map(|bar| bar.height()).max().unwrap_or(0) + PADDING;
        }
    }
    format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"{width}\" height=\"{y}\" \
         viewBox=\"0 0 {width} {y}\" font-family=\"monospace\" font-size=\"12\">\n\
         <rect width=\"{width}\" height=\"{y}\" fill=\"white\"/>\n{body}</svg>\n"
    )
}

/// Appends lines of text whose top left corner is at `x` and `top`.
fn put_lines(svg: &mut String, x: usize, top: usize, lines: &[String]) {
    /// Distance from the top of a line to its baseline, in pixels.
    const ASCENT: usize = 12;
    for (row, line) in lines.iter().enumerate() {
        let y = top + row * LINE_HEIGHT + ASCENT;
        put(svg, format_args!("<text x=\"{x}\" y=\"{y}\">{}</text>", escaped(line)));
    }
}

fn put(svg: &mut String, line: fmt::Arguments<'_>) {
    writeln!(svg, "{line}").expect("writing to a string cannot fail");
}

/// Text for an SVG element. The escaping in `synod-io` is not used, because that crate needs an
/// operating system, and the lab runs the checkers as WebAssembly.
fn escaped(text: &str) -> String {
    let text = text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
    text.replace('"', "&quot;").replace(|c: char| c.is_control() && c != '\n', " ")
}
