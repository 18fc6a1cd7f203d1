//! `FieldSelectionMapReduce`, which builds keys and values from numbered fields.

use regex::bytes::Regex;
use serde::{Deserialize, Serialize};
use synod_error::ErrorMessage;

use super::settings::Setting;

/// The `mapreduce.fieldsel.*` settings.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) struct FieldOptions {
    /// As in Hadoop, this is a regular expression when fields are split, and plain text when they
    /// are joined.
    pub(crate) separator: String,
    pub(crate) map: FieldChoice,
    pub(crate) reduce: FieldChoice,
}

/// A choice such as `6,5,1-3:0-`. Fields are numbered from 0.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct FieldChoice {
    key: Vec<u16>,
    value: Vec<u16>,
    /// The value ends with this field and all later ones.
    rest_from: Option<u16>,
}

impl Default for FieldOptions {
    fn default() -> Self {
        Self { separator: "\t".into(), map: FieldChoice::default(), reduce: FieldChoice::default() }
    }
}

impl FieldOptions {
    /// Returns false if the setting is not one of field selection.
    pub(super) fn apply(&mut self, setting: Setting<'_>) -> Result<bool, ErrorMessage> {
        let choice = || {
            let invalid = || setting.invalid("a choice of fields such as 6,5,1-3:0-");
            FieldChoice::parse(setting.value).ok_or_else(invalid)
        };
        match setting.current_name() {
            "mapreduce.fieldsel.data.field.separator" => {
                self.separator = setting.not_empty()?;
                Regex::new(&self.separator).map_err(|_| setting.invalid("a regular expression"))?;
            }
            "mapreduce.fieldsel.map.output.key.value.fields.spec" => self.map = choice()?,
            "mapreduce.fieldsel.reduce.output.key.value.fields.spec" => self.reduce = choice()?,
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// A function from a record to the key and value of `choice`. Either is `None` if the choice
    /// has no fields for it.
    pub(crate) fn selector<'a>(
        &'a self,
        choice: &'a FieldChoice,
    ) -> impl Fn(&[u8]) -> [Option<Vec<u8>>; 2] + 'a {
        let pattern = Regex::new(&self.separator).expect("the separator was checked");
        move |record| {
            let mut fields: Vec<_> = pattern.split(record).collect();
            // Java drops the empty fields at the end.
            while !record.is_empty() && fields.last().is_some_and(|field| field.is_empty()) {
                fields.pop();
            }
            [(&choice.key, None), (&choice.value, choice.rest_from)].map(|(numbers, rest_from)| {
                let field = |number: &u16| fields.get(usize::from(*number)).copied().unwrap_or(&[]);
                let rest = fields.iter().copied().skip(rest_from.map_or(usize::MAX, usize::from));
                let chosen: Vec<_> = numbers.iter().map(field).chain(rest).collect();
                // Hadoop ends every field with the separator, and then drops one character.
                let mut text = Vec::new();
                for field in chosen {
                    text.extend_from_slice(field);
                    text.extend_from_slice(self.separator.as_bytes());
                }
                let last_bytes = self.separator.chars().last().map_or(0, char::len_utf8);
                text.truncate(text.len().saturating_sub(last_bytes));
                (!numbers.is_empty() || rest_from.is_some()).then_some(text)
            })
        }
    }
}

impl FieldChoice {
    fn parse(text: &str) -> Option<Self> {
        let (key, value) = text.split_once(':').unwrap_or((text, ""));
        // An open range has no effect in a key.
        let ((key, _), (value, rest_from)) = (parse_list(key)?, parse_list(value)?);
        Some(Self { key, value, rest_from })
    }
}

/// The numbers of a list such as `6,1-3,8-`, and the start of its open range.
fn parse_list(list: &str) -> Option<(Vec<u16>, Option<u16>)> {
    let (mut numbers, mut rest_from) = (Vec::new(), None);
    for item in list.split(',').filter(|item| !item.is_empty()) {
        let (first, last) = item.split_once('-').unwrap_or((item, item));
        let first = if first.is_empty() { 0 } else { first.parse().ok()? };
        match last {
            "" => rest_from = Some(first),
            last => numbers.extend(first..=last.parse().ok()?),
        }
    }
    Some((numbers, rest_from))
}
