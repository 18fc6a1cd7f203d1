//! Commands on single members of a sorted set.

use std::collections::HashMap;
use std::ops::Range;

use super::{NOT_POSITIVE, Outcome, Run, SYNTAX, at_least, borrow, float, is};
use crate::command::Id;
use crate::effect::Op;
use crate::list::End;
use crate::reply::{Protocol, Reply};
use crate::sorted::{SortedSet, encode_score};
use crate::store::Key;
use crate::value::Shape;

/// The form of members in a reply.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Pairs {
    WithoutScores,
    /// Each member is followed by its score.
    Flat,
    /// Each member is an array with its score.
    Nested,
}

impl Pairs {
    /// Starts an array of members in the form of the client's protocol.
    pub(super) fn begin(count: usize, has_scores: bool, reply: &mut Reply<'_>) -> Self {
        let pairs = match reply.protocol() {
            _ if !has_scores => Self::WithoutScores,
            Protocol::Resp2 => Self::Flat,
            Protocol::Resp3 => Self::Nested,
        };
        reply.array(if pairs == Self::Flat { 2 * count } else { count });
        pairs
    }
}

/// The fields that store members with their scores.
pub(super) fn fields_of<'a>(items: impl IntoIterator<Item = (f64, &'a [u8])>) -> Vec<Vec<u8>> {
    items
        .into_iter()
        .flat_map(|(score, member)| [member.into(), encode_score(score).into()])
        .collect()
}

/// The members with these ranks.
pub(super) fn ranked(
    set: Option<&SortedSet>,
    ranks: Range<usize>,
    is_reversed: bool,
) -> impl Iterator<Item = (f64, &[u8])> {
    let items = set.map(|set| set.order.range(ranks, is_reversed));
    items.into_iter().flatten().map(|(score, member)| (*score, &**member))
}

impl Run<'_> {
    pub(super) fn write_scored<'i>(
        &self,
        items: impl IntoIterator<Item = (f64, &'i [u8])>,
        pairs: Pairs,
        reply: &mut Reply<'_>,
    ) -> Outcome {
        let start = reply.position();
        items.into_iter().try_for_each(|(score, member)| {
            if pairs == Pairs::Nested {
                reply.array(2);
            }
            reply.bulk(member);
            if pairs != Pairs::WithoutScores {
                reply.double(score);
            }
            self.check_reply_length(start, reply)
        })
    }

    pub(super) fn zadd(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        let (mut rest, mut given) = (&args[2..], [false; 6]);
        let option =
            |arg| ["nx", "xx", "gt", "lt", "ch", "incr"].iter().position(|name| is(arg, name));
        while let Some(index) = rest.first().and_then(|arg| option(arg)) {
            (rest, given[index]) = (&rest[1..], true);
        }
        let [nx, xx, gt, lt, counts_changes, is_increment] = given;
        let (pairs @ [_, ..], []) = rest.as_chunks::<2>() else { return Err(SYNTAX) };
        if nx && xx {
            return Err("ERR XX and NX options at the same time are not compatible".into());
        } else if u8::from(nx) + u8::from(gt) + u8::from(lt) > 1 {
            return Err("ERR GT, LT, and/or NX options at the same time are not compatible".into());
        } else if is_increment && pairs.len() > 1 {
            return Err("ERR INCR option supports a single increment-element pair".into());
        }
        let scores: Vec<_> = pairs.iter().map(|[score, _]| float(score)).collect::<Outcome<_>>()?;

        let key = self.key(args[1]);
        let set = self.sorted(key)?;
        let (mut changes, mut earlier, mut count, mut result) =
            (Vec::new(), HashMap::new(), 0, None);
        for ([_, member], score) in pairs.iter().zip(scores) {
            let old = earlier.get(member).copied().or_else(|| set?.score(self.hasher(), member));
            let score = old.filter(|_| is_increment).map_or(score, |old| old + score);
            if score.is_nan() && !nx {
                return Err("ERR resulting score is not a number (NaN)".into());
            } else if old.map_or(xx, |old| nx || (gt && score <= old) || (lt && score >= old)) {
                continue;
            }
            result = Some(score);
            if old != Some(score) {
                count += i64::from(old.is_none() || counts_changes);
                changes.push((*member, encode_score(score)));
                earlier.extend((pairs.len() > 1).then_some((member, score)));
            }
        }

        if !changes.is_empty() {
            let fields =
                Vec::from_iter(changes.iter().flat_map(|(member, score)| [*member, score]));
            self.commit(Op::SetFields, key, Shape::Sorted as u64, &fields);
        }
        match result {
            _ if !is_increment => reply.integer(count),
            Some(score) => reply.double(score),
            None => reply.null(),
        }
        Ok(())
    }

    pub(super) fn zscore(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        let key = self.key(args[1]);
        let set = self.sorted(key)?;
        if self.command.id == Id::Zmscore {
            reply.array(args.len() - 2);
        }
        for member in &args[2..] {
            match set.and_then(|set| set.score(self.hasher(), member)) {
                Some(score) => reply.double(score),
                None => reply.null(),
            }
        }
        Ok(())
    }

    pub(super) fn zrank(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        let has_score = match args[3..] {
            [] => false,
            [option] if is(option, "withscore") => true,
            [_] => return Err(SYNTAX),
            _ => return Err(self.wrong_arity()),
        };
        let key = self.key(args[1]);
        let found =
            self.sorted(key)?.and_then(|set| Some((set, set.score(self.hasher(), args[2])?)));
        let Some((set, score)) = found else {
            if has_score {
                reply.null_array();
            } else {
                reply.null();
            }
            return Ok(());
        };
        let rank = set.rank(score, args[2]);
        let rank = if self.command.id == Id::Zrank { rank } else { set.len() - 1 - rank };
        if has_score {
            reply.array(2);
        }
        reply.integer(rank as i64);
        if has_score {
            reply.double(score);
        }
        Ok(())
    }

    pub(super) fn zpop(&mut self, args: &[&[u8]], end: End, reply: &mut Reply<'_>) -> Outcome {
        let wanted = match args[2..] {
            [] => None,
            [count] => Some(at_least(0, count, NOT_POSITIVE)?),
            _ => return Err(SYNTAX),
        };
        let key = self.key(args[1]);
        let count = self.length(key)?.min(wanted.unwrap_or(1));
        let pairs = if wanted.is_some() {
            Pairs::begin(count, true, reply)
        } else {
            reply.array(2 * count);
            Pairs::Flat
        };
        self.take_members(key, end, count, pairs, reply)
    }

    /// Writes and removes members. The set has at least `count`.
    pub(super) fn take_members(
        &mut self,
        key: Key<'_>,
        end: End,
        count: usize,
        pairs: Pairs,
        reply: &mut Reply<'_>,
    ) -> Outcome {
        let start = if end == End::Front { 0 } else { self.length(key)? - count };
        let ranks = start..start + count;
        self.write_scored(
            ranked(self.sorted(key)?, ranks.clone(), end == End::Back),
            pairs,
            reply,
        )?;
        self.remove_ranks(key, ranks, end)
    }

    /// `end` names the event.
    pub(super) fn remove_ranks(&mut self, key: Key<'_>, ranks: Range<usize>, end: End) -> Outcome {
        let members = Vec::from_iter(
            ranked(self.sorted(key)?, ranks, false).map(|(_, member)| member.to_vec()),
        );
        if !members.is_empty() {
            self.commit(Op::DeleteFields, key, (end == End::Back).into(), &borrow(&members));
        }
        Ok(())
    }
}
