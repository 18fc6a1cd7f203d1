//! Parses the JSON of a bucket policy. The fuzz target `policy` compiles this file on its own.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Value, json};

use super::{Action, Patterns};

/// Amazon's limit.
pub(super) const MAX_DOCUMENT_BYTES: usize = 20 << 10;

/// The actions on `arn:aws:s3:::BUCKET/KEY`.
const OF_OBJECTS: &[(&str, Action)] = &[
    ("s3:GetObject", Action::Get),
    ("s3:PutObject", Action::Put),
    ("s3:DeleteObject", Action::Delete),
    ("s3:AbortMultipartUpload", Action::Abort),
    ("s3:ListMultipartUploadParts", Action::ListParts),
];
/// The actions on `arn:aws:s3:::BUCKET`.
const OF_BUCKET: &[(&str, Action)] = &[
    ("s3:ListBucket", Action::List),
    ("s3:ListBucketMultipartUploads", Action::ListUploads),
    ("s3:GetBucketLocation", Action::Locate),
];

/// The elements of a JSON object that have no field. Unlike a `Value`, a struct also refuses an
/// element that appears twice, as in `"Effect": "Deny", "Effect": "Allow"`.
type Others = BTreeMap<String, IgnoredAny>;

#[derive(Deserialize)]
#[serde(untagged, expecting = "an element has the wrong type, or appears twice")]
enum OneOrMany<T> {
    Many(Vec<T>),
    One(T),
}

impl<T> OneOrMany<T> {
    fn all(&self) -> &[T] {
        match self {
            Self::Many(items) => items,
            Self::One(item) => std::slice::from_ref(item),
        }
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Document {
    version: Option<String>,
    #[serde(rename = "Id")]
    _id: Option<String>,
    statement: OneOrMany<Statement>,
    #[serde(flatten)]
    others: Others,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Statement {
    #[serde(rename = "Sid")]
    _sid: Option<String>,
    effect: Option<String>,
    principal: Option<Value>,
    action: Option<OneOrMany<String>>,
    resource: Option<OneOrMany<String>>,
    condition: Option<Condition>,
    #[serde(flatten)]
    others: Others,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Condition {
    string_equals: Option<Comparison>,
    string_like: Option<Comparison>,
    #[serde(flatten)]
    others: Others,
}

#[derive(Deserialize)]
struct Comparison {
    #[serde(rename = "s3:prefix")]
    prefix: Option<OneOrMany<String>>,
    #[serde(flatten)]
    others: Others,
}

#[derive(Debug)]
pub(super) enum Refusal {
    Malformed(String),
    /// The policy has this part, which synod cannot enforce.
    Unsupported(String),
}

fn malformed(why: impl std::fmt::Display) -> Refusal {
    Refusal::Malformed(why.to_string())
}

fn refuse(part: impl Into<String>) -> Refusal {
    Refusal::Unsupported(part.into())
}

fn refuse_others(others: &Others, noun: &str) -> Result<(), Refusal> {
    others.keys().next().map_or(Ok(()), |name| Err(refuse(format!("the {noun} {name}"))))
}

fn check_literal(text: &str) -> Result<(), Refusal> {
    if text.contains(['*', '?']) || text.contains("${") {
        return Err(refuse(format!("a variable, or a wildcard other than a final *, in {text:?}")));
    }
    Ok(())
}

fn check_pattern(text: &str) -> Result<(), Refusal> {
    check_literal(text.strip_suffix('*').unwrap_or(text))
}

/// The meaning of a policy for the bucket with this name.
pub(super) fn parse(bucket: &str, text: &str) -> Result<Patterns, Refusal> {
    if text.len() > MAX_DOCUMENT_BYTES {
        return Err(malformed("it is longer than 20 KiB"));
    }
    let document: Document = serde_json::from_str(text).map_err(malformed)?;
    refuse_others(&document.others, "element")?;
    if !matches!(document.version.as_deref(), None | Some("2012-10-17" | "2008-10-17")) {
        return Err(malformed("Version is 2012-10-17 or 2008-10-17"));
    }

    let mut patterns = Patterns::new();
    for statement in document.statement.all() {
        statement.check_audience()?;
        statement.add_to(&mut patterns, bucket)?;
    }
    if patterns.is_empty() {
        return Err(malformed("it has no statement"));
    }
    Ok(patterns)
}

impl Statement {
    /// Checks that the statement allows something to anyone. The rights of users are those of their roles.
    fn check_audience(&self) -> Result<(), Refusal> {
        refuse_others(&self.others, "element")?;
        match self.effect.as_deref() {
            Some("Allow") => {}
            Some("Deny") => return Err(refuse("the effect Deny")),
            _ => return Err(malformed("Effect is Allow or Deny")),
        }
        let principal = self.principal.as_ref().ok_or_else(|| malformed("Principal is missing"))?;
        if ![json!("*"), json!({ "AWS": "*" }), json!({ "AWS": ["*"] })].contains(principal) {
            return Err(refuse(format!("the principal {principal}")));
        }
        Ok(())
    }

    fn add_to(&self, patterns: &mut Patterns, bucket: &str) -> Result<(), Refusal> {
        let names = self.action.as_ref().map_or(&[][..], OneOrMany::all);
        if names.is_empty() {
            return Err(malformed("Action is missing"));
        }
        let prefixes = self.condition.as_ref().map(Condition::prefixes).transpose()?.flatten();
        let (keys, names_bucket) = self.resources(bucket)?;
        let has = |wanted: &str| names.iter().any(|name| name.eq_ignore_ascii_case(wanted));

        for name in names {
            // Policies for web sites often have both. Each object has one version, so this adds nothing.
            if name.eq_ignore_ascii_case("s3:GetObjectVersion") && has("s3:GetObject") {
                continue;
            }
            let find = |table: &[(&str, Action)]| {
                table.iter().find(|(known, _)| name.eq_ignore_ascii_case(known)).map(|row| row.1)
            };
            let (action, targets) = match (find(OF_OBJECTS), find(OF_BUCKET)) {
                (Some(action), _) => (action, keys.clone()),
                (_, Some(action)) if names_bucket => {
                    (action, prefixes.clone().unwrap_or(vec!["*"]))
                }
                (_, Some(action)) => (action, Vec::new()),
                (None, None) => return Err(refuse(format!("the action {name}"))),
            };
            if targets.is_empty() {
                return Err(malformed(format!("{name} applies to no Resource of its statement")));
            }
            // Only a listing has a prefix, so such a statement would never allow the action.
            if prefixes.is_some() && action != Action::List {
                return Err(malformed(format!("the condition s3:prefix does not apply to {name}")));
            }
            for target in targets {
                patterns.entry(target.into()).or_default().insert(action);
            }
        }
        Ok(())
    }

    /// The patterns of keys among the resources, and whether the bucket itself is one of them.
    fn resources(&self, bucket: &str) -> Result<(Vec<&str>, bool), Refusal> {
        let own = format!("arn:aws:s3:::{bucket}");
        let mut keys = Vec::new();
        let mut names_bucket = false;
        for resource in self.resource.iter().flat_map(OneOrMany::all) {
            let key = resource.strip_prefix(&own).and_then(|rest| rest.strip_prefix('/'));
            match key {
                Some(key) => {
                    check_pattern(key)?;
                    keys.push(key);
                }
                None if *resource == own => names_bucket = true,
                None => {
                    return Err(malformed(format!("{resource} is neither {own} nor {own}/KEY")));
                }
            }
        }
        Ok((keys, names_bucket))
    }
}

impl Condition {
    /// The patterns for the prefix of a listing. `None` if the condition is empty.
    fn prefixes(&self) -> Result<Option<Vec<&str>>, Refusal> {
        refuse_others(&self.others, "condition")?;
        let (comparison, check): (_, fn(&str) -> _) = match (&self.string_equals, &self.string_like)
        {
            (None, None) => return Ok(None),
            (Some(equal), None) => (equal, check_literal),
            (None, Some(like)) => (like, check_pattern),
            (Some(_), Some(_)) => return Err(refuse("both StringEquals and StringLike")),
        };
        refuse_others(&comparison.others, "condition key")?;
        let prefixes = comparison.prefix.iter().flat_map(OneOrMany::all);
        prefixes
            .map(|prefix| check(prefix).map(|()| prefix.as_str()))
            .collect::<Result<_, Refusal>>()
            .map(Some)
    }
}
