//! Intersections, unions and differences of sets and of sorted sets.

use std::borrow::Cow;
use std::collections::HashMap;

use super::sorted_sets::{Pairs, fields_of};
use super::{Outcome, Run, SYNTAX, WRONG_TYPE, at_least, integer, is, next};
use crate::command::Id;
use crate::number::parse_f64;
use crate::reply::Reply;
use crate::sorted::decode_score;
use crate::value::{Fields, Shape, Value};

/// A member with its score.
type Scored<'a> = (f64, Cow<'a, [u8]>);

struct Options<'a> {
    keys: &'a [&'a [u8]],
    weights: Vec<f64>,
    aggregate: fn(f64, f64) -> f64,
    has_scores: bool,
    /// The size at which a count stops.
    limit: usize,
}

/// Infinities can give NaN, which Redis takes for 0.
fn or_zero(score: f64) -> f64 {
    if score.is_nan() { 0.0 } else { score }
}

fn borrowed<'a>(items: &'a [Scored<'_>]) -> impl Iterator<Item = (f64, &'a [u8])> {
    items.iter().map(|(score, member)| (*score, &**member))
}

type Args<'a> = &'a [&'a [u8]];

/// A member of a plain set has the score 1.
fn score_of(value: &[u8]) -> f64 {
    if value.is_empty() { 1.0 } else { decode_score(value) }
}

impl Run<'_> {
    fn parse_keys<'a>(&self, args: Args<'a>) -> Outcome<(Args<'a>, Args<'a>)> {
        let Some(position) = self.command.count_position() else {
            return Ok((&args[1 + usize::from(self.command.is_write())..], &[]));
        };
        let rest = &args[position + 1..];
        if self.command.id == Id::Sintercard {
            let count = at_least(1, args[position], "ERR numkeys should be greater than 0")?;
            let too_many = "ERR Number of keys can't be greater than number of args";
            return Ok(rest.split_at_checked(count).ok_or(too_many)?);
        }
        match integer(args[position])? {
            ..1 => Err(format!(
                "ERR at least 1 input key is needed for '{}' command",
                self.command.name
            )
            .into()),
            count => rest.split_at_checked(count as usize).ok_or(SYNTAX),
        }
    }

    fn parse_combination<'a>(&self, args: &'a [&'a [u8]]) -> Outcome<Options<'a>> {
        let (keys, mut rest) = self.parse_keys(args)?;
        let mut options = Options {
            keys,
            weights: vec![1.0; keys.len()],
            aggregate: |left, right| or_zero(left + right),
            has_scores: false,
            limit: usize::MAX,
        };
        let is_count = self.command.name.ends_with("card");
        let is_weighted = !is_count && !self.command.name.contains("diff");
        while let Some(option) = rest.split_off_first() {
            if is_weighted && is(option, "weights") && rest.len() >= keys.len() {
                for weight in &mut options.weights {
                    *weight =
                        parse_f64(next(&mut rest)?).ok_or("ERR weight value is not a float")?;
                }
            } else if is_weighted && is(option, "aggregate") {
                match &next(&mut rest)?.to_ascii_lowercase()[..] {
                    b"sum" => {}
                    b"min" => options.aggregate = f64::min,
                    b"max" => options.aggregate = f64::max,
                    _ => return Err(SYNTAX),
                }
            } else if !is_count && !self.command.is_write() && is(option, "withscores") {
                options.has_scores = true;
            } else if is_count && is(option, "limit") {
                let limit = at_least(0, next(&mut rest)?, "ERR LIMIT can't be negative")?;
                options.limit = if limit == 0 { usize::MAX } else { limit };
            } else {
                return Err(SYNTAX);
            }
        }
        Ok(options)
    }

    /// The members of the result, in no order.
    fn combined(&self, options: &Options<'_>) -> Outcome<Vec<Scored<'_>>> {
        let mut inputs = Vec::new();
        for (name, weight) in options.keys.iter().zip(&options.weights) {
            inputs.push(match self.value(self.keyspace.store.key(name)) {
                value @ (None | Some(Value::Set(_))) => (value, *weight),
                value @ Some(Value::Sorted(_)) if self.command.group != "set" => (value, *weight),
                Some(_) => return Err(WRONG_TYPE),
            });
        }
        let members = |(value, weight): (Option<_>, f64)| {
            let fields = value.and_then(Value::fields).into_iter().flat_map(Fields::iter);
            fields.map(move |(member, score)| (or_zero(score_of(score) * weight), member))
        };

        if self.command.name.contains("union") {
            let (mut result, mut positions) = (Vec::<Scored<'_>>::new(), HashMap::new());
            for (score, member) in inputs.into_iter().flat_map(members) {
                let position = *positions.entry(member.clone()).or_insert(result.len());
                match result.get_mut(position) {
                    Some((total, _)) => *total = (options.aggregate)(*total, score),
                    None => result.push((score, member)),
                }
            }
            Ok(result)
        } else if self.command.name.contains("diff") {
            let is_elsewhere =
                |member: &[u8]| inputs[1..].iter().any(|(other, _)| self.has_field(*other, member));
            Ok(members(inputs[0]).filter(|(_, member)| !is_elsewhere(member)).collect())
        } else {
            // The work is in proportion to the smallest set.
            inputs.sort_by_key(|(value, _)| value.map_or(0, Value::len));
            let common = members(inputs[0]).filter_map(|(score, member)| {
                let total = inputs[1..].iter().try_fold(score, |total, (other, weight)| {
                    let score = score_of(&(*other)?.field(self.hasher(), &member)?);
                    Some((options.aggregate)(total, score * weight))
                });
                Some((total?, member))
            });
            Ok(common.take(options.limit).collect())
        }
    }

    pub(super) fn combine(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        let options = self.parse_combination(args)?;
        for position in self.command.key_positions(args) {
            self.key(args[position]);
        }
        let mut result = self.combined(&options)?;
        let is_set = self.command.group == "set";

        if self.command.name.ends_with("card") {
            reply.integer(result.len() as i64);
        } else if self.command.is_write() {
            reply.integer(result.len() as i64);
            let (shape, fields) = match is_set {
                true => (
                    Shape::Set,
                    result.iter().flat_map(|(_, member)| [member.to_vec(), Vec::new()]).collect(),
                ),
                false => (Shape::Sorted, fields_of(borrowed(&result))),
            };
            self.store(self.keyspace.store.key(args[1]), Some(shape), &fields);
        } else if is_set {
            reply.set(result.len());
            self.write_all(result.iter().map(|(_, member)| member), reply)?;
        } else {
            result
                .sort_unstable_by(|left, right| left.partial_cmp(right).expect("no score is NaN"));
            let pairs = Pairs::begin(result.len(), options.has_scores, reply);
            self.write_scored(borrowed(&result), pairs, reply)?;
        }
        Ok(())
    }
}
