//! Draws a violation as an SVG timeline.
//!
//! Each client has one lane, and time runs from left to right. The time axis is not to scale: each
//! distinct start or end time gets its own column. Operations in the longest valid order are
//! numbered. Operations that would have to come next, but cannot, are red. Only the end of one
//! key's history is drawn.

use std::collections::BTreeMap;
use std::fmt::{self, Display, Write};

use synod_io::html::Escaped;

use crate::{Counterexample, Evidence, Operation};

/// Maximum number of ordered operations drawn, counted from the end of the order.
const SHOWN: usize = 60;

/// Width of a lane's label, in pixels.
const NAME: usize = 90;
/// Width of one time column, in pixels.
const MOMENT: usize = 64;
/// Height of a lane, in pixels.
const LANE: usize = 36;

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
                "{about}: {} operations have an order, and leave {state}. None of the red ones can be next.",
                order.len()
            );
            (order.clone(), candidates, above)
        }
        Evidence::Told(what) => (Vec::new(), &[], format!("{about}: {what}")),
        Evidence::Cycle(cycle) => {
            let above =
                format!("{about}: each must come before the next, and the last before the first.");
            (cycle.iter().map(|before| before.operation).collect(), &[], above)
        }
    };
    let first = numbered.len().saturating_sub(SHOWN);
    let shown: Vec<usize> = numbered[first..].iter().chain(red).copied().collect();
    let picture = Picture::new(history, &shown);
    let mut svg = String::new();
    picture.frame(&mut svg, &above);
    let numbers = (first + 1..=numbered.len()).map(Some).chain(red.iter().map(|_| None));
    for (index, number) in shown.iter().zip(numbers) {
        let (label, title) = words(*index);
        picture.operation(&mut svg, &history[*index], number, &label, &title);
    }
    svg.push_str("</svg>\n");
    svg
}

/// The layout: the row of each client and the column of each time.
struct Picture {
    lanes: BTreeMap<u64, usize>,
    moments: BTreeMap<u64, usize>,
}

impl Picture {
    fn new<I, O>(history: &[Operation<I, O>], shown: &[usize]) -> Self {
        let operations = || shown.iter().map(|index| &history[*index]);
        let clients = operations().map(|operation| (operation.client, 0));
        let begins = operations().map(|operation| operation.invoked);
        let ends = operations().filter_map(|operation| Some(operation.returned.as_ref()?.at));
        let mut lanes: BTreeMap<u64, usize> = clients.collect();
        let mut moments: BTreeMap<u64, usize> = begins.chain(ends).map(|time| (time, 0)).collect();
        (0..).zip(lanes.values_mut()).for_each(|(index, lane)| *lane = index);
        (0..).zip(moments.values_mut()).for_each(|(index, moment)| *moment = index);
        Self { lanes, moments }
    }

    fn width(&self) -> usize {
        NAME + (self.moments.len() + 3) * MOMENT
    }

    fn x(&self, time: u64) -> usize {
        NAME + self.moments.get(&time).copied().unwrap_or_default() * MOMENT
    }

    /// Draws the caption and the lanes.
    fn frame(&self, svg: &mut String, above: &str) {
        let (width, height) = (self.width(), (self.lanes.len() + 3) * LANE);
        put(
            svg,
            format_args!(
                "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"{width}\" height=\"{height}\" \
                 font-family=\"sans-serif\" font-size=\"12\">\n\
                 <rect width=\"{width}\" height=\"{height}\" fill=\"white\"/>\n\
                 <text x=\"8\" y=\"20\">{}</text>",
                Escaped(above)
            ),
        );
        for (client, lane) in &self.lanes {
            let y = (lane + 2) * LANE;
            put(
                svg,
                format_args!(
                    "<line x1=\"0\" x2=\"{width}\" y1=\"{y}\" y2=\"{y}\" stroke=\"#ddd\"/>\n\
                     <text x=\"8\" y=\"{}\" fill=\"#555\">client {client}</text>",
                    y - LANE / 3
                ),
            );
        }
    }

    /// Draws one operation. Without a response, its bar extends to the right edge.
    fn operation<I, O>(
        &self,
        svg: &mut String,
        operation: &Operation<I, O>,
        number: Option<usize>,
        label: &str,
        title: &str,
    ) {
        let lane = self.lanes.get(&operation.client).copied().unwrap_or_default();
        let (left, y) = (self.x(operation.invoked), (lane + 1) * LANE + 4);
        let right = match &operation.returned {
            Some(returned) => self.x(returned.at),
            None => self.width(),
        };
        let (colour, number) = match number {
            Some(number) => ("#cfe3f7", format!("{number}. ")),
            None => ("#f6b6b0", String::new()),
        };
        let label = format!("{number}{label}");
        let room = (right - left).max(MOMENT / 2);
        put(
            svg,
            format_args!(
                "<g><title>{}</title><rect x=\"{left}\" y=\"{y}\" width=\"{room}\" height=\"{}\" rx=\"3\" \
                 fill=\"{colour}\" stroke=\"#456\"/>\n<svg x=\"{left}\" y=\"{y}\" width=\"{room}\" \
                 height=\"{LANE}\"><text x=\"4\" y=\"17\">{}</text></svg></g>",
                Escaped(title),
                LANE - 8,
                Escaped(&label)
            ),
        );
    }
}

/// Appends a line.
fn put(svg: &mut String, line: fmt::Arguments<'_>) {
    writeln!(svg, "{line}").expect("writing to a string cannot fail");
}
