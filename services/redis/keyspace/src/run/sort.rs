//! `SORT` and `SORT_RO`.

use std::borrow::Cow;

use super::sorted_sets::ranked;
use super::{Outcome, Run, SYNTAX, WRONG_TYPE, integer, is, next};
use crate::number::parse_f64;
use crate::reply::Reply;
use crate::value::Value;

#[derive(Default)]
struct Options<'a> {
    is_descending: bool,
    is_textual: bool,
    limit: Option<(i64, i64)>,
    by: Option<&'a [u8]>,
    gets: Vec<&'a [u8]>,
    target: Option<&'a [u8]>,
}

fn items_of(value: Option<Value<'_>>) -> Outcome<Vec<Cow<'_, [u8]>>> {
    Ok(match value {
        None => Vec::new(),
        Some(Value::List(list)) => list.range(0..list.len()).map(Cow::Borrowed).collect(),
        Some(Value::Sorted(set)) => {
            ranked(Some(set), 0..set.len(), false).map(|(_, member)| member.into()).collect()
        }
        Some(Value::Set(set)) => set.iter().map(|(member, _)| member).collect(),
        Some(_) => return Err(WRONG_TYPE),
    })
}

impl Run<'_> {
    fn parse_sort<'a>(&self, mut rest: &[&'a [u8]]) -> Outcome<Options<'a>> {
        let mut options = Options::default();
        while let Some(option) = rest.split_off_first() {
            match &option.to_ascii_lowercase()[..] {
                b"asc" | b"desc" => options.is_descending = is(option, "desc"),
                b"alpha" => options.is_textual = true,
                b"limit" => {
                    options.limit = Some((integer(next(&mut rest)?)?, integer(next(&mut rest)?)?));
                }
                b"by" => options.by = Some(next(&mut rest)?),
                b"get" => options.gets.push(next(&mut rest)?),
                b"store" if self.command.is_write() && options.target.is_none() => {
                    options.target = Some(next(&mut rest)?);
                }
                _ => return Err(SYNTAX),
            }
        }
        Ok(options)
    }

    /// The string or the field that `pattern` names for `item`.
    fn look_up<'a>(&'a self, pattern: &[u8], item: &'a [u8]) -> Option<&'a [u8]> {
        if pattern == b"#" {
            return Some(item);
        }
        let star = pattern.iter().position(|byte| *byte == b'*')?;
        let tail = &pattern[star + 1..];
        let arrow = tail.windows(3).position(|three| three.starts_with(b"->"));
        let name = [&pattern[..star], item, &tail[..arrow.unwrap_or(tail.len())]].concat();
        match (self.value(self.keyspace.store.key(&name))?, arrow) {
            (Value::Text(text), None) => Some(text),
            (Value::Hash(fields), Some(arrow)) => fields.get(self.hasher(), &tail[arrow + 2..]),
            _ => None,
        }
    }

    /// `items` are those of `value`.
    fn ordered<'a>(
        &'a self,
        value: Option<Value<'a>>,
        items: &'a [Cow<'a, [u8]>],
        options: &Options<'_>,
    ) -> Outcome<Vec<&'a [u8]>> {
        let mut items = Vec::from_iter(items.iter().map(|item| &**item));
        // A pattern without `*` keeps the order. A set has none, and is sorted as text then.
        if options.by.is_none_or(|by| by.contains(&b'*')) {
            let weigh = |item| {
                let text = options.by.map_or(Some(item), |by| self.look_up(by, item));
                let number = text.filter(|text| !text.is_empty()).map_or(Some(0.0), parse_f64);
                match options.is_textual {
                    true => Ok((0.0, text, item)),
                    false => Ok((
                        number.ok_or("ERR One or more scores can't be converted into double")?,
                        None,
                        item,
                    )),
                }
            };
            let mut weighed: Vec<_> = items.into_iter().map(weigh).collect::<Outcome<_>>()?;
            weighed
                .sort_unstable_by(|left, right| left.partial_cmp(right).expect("no weight is NaN"));
            items = weighed.into_iter().map(|(.., item)| item).collect();
        } else if matches!(value, Some(Value::Set(_))) {
            items.sort_unstable();
        }
        if options.is_descending {
            items.reverse();
        }
        Ok(items)
    }

    pub(super) fn sort(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        let options = self.parse_sort(&args[2..])?;
        let (key, target) = (self.key(args[1]), options.target.map(|name| self.key(name)));
        let (offset, count) = options.limit.unwrap_or((0, -1));
        let value = self.value(key);
        let items = items_of(value)?;
        let items = self.ordered(value, &items, &options)?.into_iter().skip(offset.max(0) as usize);
        let items = items.take(usize::try_from(count).unwrap_or(usize::MAX));
        let gets = if options.gets.is_empty() { &[&b"#"[..]] } else { &options.gets[..] };

        // The reply is written for a stored result too, because that enforces the limit on its size.
        let (start, mut stored) = (reply.position(), Vec::new());
        reply.array(items.len() * gets.len());
        for found in items.flat_map(|item| gets.iter().map(move |get| (get, item))) {
            let found = self.look_up(found.0, found.1);
            reply.optional(found);
            self.check_reply_length(start, reply)?;
            stored.extend(target.map(|_| found.unwrap_or_default().to_vec()));
        }
        if let Some(target) = target {
            reply.rewind(start);
            reply.integer(stored.len() as i64);
            self.store(target, None, &stored);
        }
        Ok(())
    }
}
