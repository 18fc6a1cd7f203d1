//! Commands on a range of a sorted set. Every range is first turned into ranks.

use std::ops::Range;

use super::sorted_sets::{Pairs, fields_of, ranked};
use super::{Outcome, Run, SYNTAX, integer, is, next, resolve};
use crate::command::Id;
use crate::list::End;
use crate::number::parse_f64;
use crate::reply::Reply;
use crate::sorted::SortedSet;
use crate::value::Shape;

#[derive(Clone, Copy, PartialEq, Eq)]
enum By {
    Rank,
    Score,
    Member,
}

/// A place between two items. The flag is set if it is after the items that equal its value.
#[derive(Clone, Copy)]
enum Cut<'a> {
    Start,
    End,
    Score(f64, bool),
    Member(&'a [u8], bool),
}

impl<'a> Cut<'a> {
    fn parse(arg: &'a [u8], by: By, is_upper: bool) -> Outcome<Self> {
        let score = |text| parse_f64(text).ok_or("ERR min or max is not a float");
        Ok(match (by, arg) {
            (By::Score, [b'(', text @ ..]) => Self::Score(score(text)?, !is_upper),
            (By::Score, text) => Self::Score(score(text)?, is_upper),
            (_, b"-") => Self::Start,
            (_, b"+") => Self::End,
            (_, [b'(', member @ ..]) => Self::Member(member, !is_upper),
            (_, [b'[', member @ ..]) => Self::Member(member, is_upper),
            _ => return Err("ERR min or max not valid string range item".into()),
        })
    }

    fn rank(self, set: &SortedSet) -> usize {
        set.order.partition_point(&|(score, member)| match self {
            Self::Start => false,
            Self::End => true,
            Self::Score(cut, is_after) => *score < cut || (is_after && *score <= cut),
            Self::Member(cut, is_after) => **member < *cut || (is_after && **member == *cut),
        })
    }
}

enum Span<'a> {
    Ranks(i64, i64),
    Cuts(Cut<'a>, Cut<'a>),
}

impl<'a> Span<'a> {
    fn parse(min: &'a [u8], max: &'a [u8], by: By) -> Outcome<Self> {
        Ok(match by {
            By::Rank => Self::Ranks(integer(min)?, integer(max)?),
            _ => Self::Cuts(Cut::parse(min, by, false)?, Cut::parse(max, by, true)?),
        })
    }

    fn ranks(&self, set: Option<&SortedSet>) -> Range<usize> {
        match (self, set) {
            (_, None) => 0..0,
            (Self::Ranks(first, last), Some(set)) => resolve(*first, *last, set.len()),
            (Self::Cuts(min, max), Some(set)) => {
                let start = min.rank(set);
                start..max.rank(set).max(start)
            }
        }
    }
}

struct Options {
    by: By,
    is_reversed: bool,
    has_scores: bool,
    /// The offset and the count.
    limit: Option<(i64, i64)>,
}

impl Run<'_> {
    /// The kind of range that the command's name implies.
    fn named_range(&self) -> By {
        match self.command.name {
            name if name.contains("lex") => By::Member,
            name if name.contains("score") || name == "zcount" => By::Score,
            _ => By::Rank,
        }
    }

    fn parse_range_options(&self, mut rest: &[&[u8]]) -> Outcome<Options> {
        let is_general = matches!(self.command.id, Id::Zrange | Id::Zrangestore);
        let is_reversed = self.command.name.starts_with("zrev");
        let mut options =
            Options { by: self.named_range(), is_reversed, has_scores: false, limit: None };
        while let Some(option) = rest.split_off_first() {
            if is(option, "withscores") && !self.command.is_write() {
                options.has_scores = true;
            } else if is(option, "limit") && rest.len() >= 2 {
                options.limit = Some((integer(next(&mut rest)?)?, integer(next(&mut rest)?)?));
            } else if is_general && !options.is_reversed && is(option, "rev") {
                options.is_reversed = true;
            } else if is_general && options.by == By::Rank && is(option, "byscore") {
                options.by = By::Score;
            } else if is_general && options.by == By::Rank && is(option, "bylex") {
                options.by = By::Member;
            } else {
                return Err(SYNTAX);
            }
        }
        if options.by == By::Rank && options.limit.take().is_some_and(|(_, count)| count != -1) {
            Err("ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX".into())
        } else if options.by == By::Member && options.has_scores {
            Err("ERR syntax error, WITHSCORES not supported in combination with BYLEX".into())
        } else {
            Ok(options)
        }
    }

    pub(super) fn zrange(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        let source = &args[1 + usize::from(self.command.is_write())..];
        let Options { by, is_reversed, has_scores, limit } =
            self.parse_range_options(&source[3..])?;
        let span = match is_reversed && by != By::Rank {
            true => Span::parse(source[2], source[1], by)?,
            false => Span::parse(source[1], source[2], by)?,
        };
        let (key, target) = (self.key(source[0]), self.key(args[1]));
        let set = self.sorted(key)?;

        // The limit counts in the order of the reply, and so do the ranks that a client names.
        let length = set.map_or(0, SortedSet::len);
        let orient = |ranks: Range<usize>| {
            if is_reversed { length - ranks.end..length - ranks.start } else { ranks }
        };
        let mut positions = if by == By::Rank { span.ranks(set) } else { orient(span.ranks(set)) };
        if let Some(limit) = limit {
            let [offset, count] =
                <[i64; 2]>::from(limit).map(|number| usize::try_from(number).unwrap_or(usize::MAX));
            positions.start += offset.min(positions.len());
            positions.end = positions.start + count.min(positions.len());
        }

        let count = positions.len();
        let items = ranked(set, orient(positions), is_reversed);
        if !self.command.is_write() {
            let pairs = Pairs::begin(count, has_scores, reply);
            return self.write_scored(items, pairs, reply);
        }
        let fields = fields_of(items);
        self.store(target, Some(Shape::Sorted), &fields);
        reply.integer(count as i64);
        Ok(())
    }

    pub(super) fn zcount(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        let span = Span::parse(args[2], args[3], self.named_range())?;
        let key = self.key(args[1]);
        reply.integer(span.ranks(self.sorted(key)?).len() as i64);
        Ok(())
    }

    pub(super) fn zremrange(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        let span = Span::parse(args[2], args[3], self.named_range())?;
        let key = self.key(args[1]);
        let ranks = span.ranks(self.sorted(key)?);
        reply.integer(ranks.len() as i64);
        self.remove_ranks(key, ranks, End::Front)
    }
}
