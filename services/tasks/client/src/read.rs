//! Parsing of Mesos v1 JSON. Unknown keys are ignored, as in Mesos. Errors name the key.

use std::collections::BTreeSet;
use std::sync::Arc;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::Value;
use synod_tasks_core::{
    Amount, ExecutorKind, ExecutorSpec, FrameworkInfo, Json, Resource, Resources, Role, Source,
    Status, TaskId, TaskSpec, Text, check_name,
};

use crate::command::{Command, Launchable};
use crate::unsupported::{check_container, check_task, refuse_keys};
use crate::write::{STATES, status_extras, task_info};

/// A result whose error describes what is wrong with a request.
pub type Result<T> = std::result::Result<T, String>;

/// Maximum size of a `FrameworkInfo` or an `ExecutorInfo`.
const MAX_INFO_BYTES: usize = 64 << 10;
/// Maximum size of a `TaskInfo` or a `TaskStatus`.
const MAX_TASK_BYTES: usize = 512 << 10;
const MAX_MESSAGE_BYTES: usize = 1 << 10;
/// Maximum resources in one list, and maximum roles of one framework.
const MAX_ENTRIES: usize = 64;
/// The default `failover_timeout`. In Mesos it is 0, which ends all tasks at the first broken
/// connection.
const FAILOVER_MS: u64 = 600_000;

/// A value in a request, which may be missing, with its key.
#[derive(Clone, Copy)]
pub struct Field<'a>(pub &'a str, pub &'a Value);

impl<'a> Field<'a> {
    pub fn at(self, key: &'a str) -> Self {
        Self(key, &self.1[key])
    }

    pub fn given(self) -> Option<Self> {
        (!self.1.is_null()).then_some(self)
    }

    /// Parses the field with `read`, if it is present.
    pub fn maybe<T>(self, read: impl FnOnce(Self) -> Result<T>) -> Result<Option<T>> {
        self.given().map(read).transpose()
    }

    fn must_be<T>(self, what: &str, value: Option<T>) -> Result<T> {
        value.ok_or_else(|| format!("'{}' must be {what}", self.0))
    }

    /// Checks that the field is an object.
    pub fn object(self) -> Result<Self> {
        self.must_be("an object", self.1.is_object().then_some(self))
    }

    pub fn text(self) -> Result<&'a str> {
        self.must_be("a string", self.1.as_str())
    }

    pub fn flag(self, default: bool) -> Result<bool> {
        Ok(self
            .maybe(|field| field.must_be("true or false", field.1.as_bool()))?
            .unwrap_or(default))
    }

    /// A string that names something.
    pub fn name<T: From<&'a str>>(self) -> Result<T> {
        let name = self.text()?;
        check_name(&format!("'{}'", self.0), name).map(|()| name.into())
    }

    /// `{"value": name}`.
    pub fn id<T: From<&'a str>>(self) -> Result<T> {
        Self(self.0, self.must_be("{\"value\": …}", self.1.get("value"))?).name()
    }

    /// A number, which protobuf's JSON may also write as a string.
    fn number(self) -> Option<f64> {
        self.1.as_f64().or_else(|| self.1.as_str()?.parse().ok()).filter(|number| *number >= 0.0)
    }

    /// A whole number.
    pub fn count<T: TryFrom<u64>>(self) -> Result<T> {
        let whole = self.number().filter(|number| number.fract() == 0.0);
        self.must_be(
            "a whole number within its range",
            whole.and_then(|number| T::try_from(number as u64).ok()),
        )
    }

    /// The number times 1,000, such as seconds in milliseconds. The number is capped at 10^12
    /// (about 30,000 years in seconds).
    pub fn thousandths(self) -> Result<u64> {
        self.must_be(
            "a number, not below 0",
            self.number().map(|number| (number.min(1e12) * 1e3).round() as u64),
        )
    }

    /// Parses each element of a list with `read`. A missing list is empty. As in Mesos, a single
    /// object counts as a list of one.
    pub fn each<T>(self, read: impl Fn(Self) -> Result<T>) -> Result<Vec<T>> {
        if self.1.is_object() {
            return Ok(vec![read(self)?]);
        }
        let list = self.maybe(|field| field.must_be("a list", field.1.as_array()))?;
        list.into_iter().flatten().map(|value| read(Self(self.0, value))).collect()
    }

    fn few<T>(self, read: impl Fn(Self) -> Result<T>) -> Result<Vec<T>> {
        let is_few = self.1.as_array().is_none_or(|list| list.len() <= MAX_ENTRIES);
        self.must_be("a list of 64 at most", is_few.then_some(()))?;
        self.each(read)
    }

    pub fn roles(self) -> Result<Vec<Role>> {
        Ok(BTreeSet::from_iter(self.few(Self::name)?).into_iter().collect())
    }

    /// Bytes, left in base64.
    pub fn data(self) -> Result<Text> {
        let text = self.text()?;
        self.must_be("base64", BASE64_STANDARD.decode(text.trim_end()).is_ok().then(|| text.into()))
    }

    /// 16 bytes in base64.
    pub fn uuid(self) -> Result<u128> {
        let bytes = BASE64_STANDARD.decode(self.text()?.trim_end()).ok();
        self.must_be(
            "16 bytes in base64",
            bytes.and_then(|bytes| bytes.try_into().ok()).map(u128::from_be_bytes),
        )
    }

    /// The grace of a `KillPolicy`, in milliseconds.
    pub fn grace_ms(self) -> Result<Option<u64>> {
        let nanoseconds = self.at("grace_period").at("nanoseconds").maybe(Self::count::<u64>)?;
        Ok(nanoseconds.map(|ns| ns / 1_000_000))
    }

    /// An object, to be passed on.
    fn json(self, max_bytes: usize) -> Result<Json> {
        let text = self.object()?.1.to_string();
        self.must_be(
            &format!("{} KiB at most", max_bytes >> 10),
            (text.len() <= max_bytes).then(|| text.into()),
        )
    }

    /// A list of `Resource`.
    pub fn resources(self) -> Result<Resources> {
        Ok(self.few(Self::resource)?.into_iter().collect())
    }

    /// The resources of a request to reserve.
    pub fn reservation(self) -> Result<Resources> {
        refuse_keys(self, &["source"])?;
        self.at("resources").resources()
    }

    fn resource(self) -> Result<Resource> {
        if let Some(key) = ["disk", "revocable", "shared", "provider_id"]
            .iter()
            .find(|key| self.at(key).given().is_some())
        {
            return Err(format!("resources with '{key}' are not supported"));
        }
        let range = |field: Self| {
            let (begin, end): (u32, u32) = (field.at("begin").count()?, field.at("end").count()?);
            field.must_be("from begin up to end", (begin <= end).then_some((begin, end)))
        };
        let amount = match self.at("type").text()? {
            "SCALAR" => Amount::Scalar(self.at("scalar").at("value").thousandths()?),
            "RANGES" => Amount::Ranges(self.at("ranges").at("range").few(range)?),
            _ => return Err("resources must be of type SCALAR or RANGES".into()),
        };
        refuse_keys(self.at("reservation"), &["labels"])?;
        let mut refined = self.at("reservations").few(|entry| {
            refuse_keys(entry, &["labels"])?;
            entry.at("role").name::<Role>()
        })?;
        if refined.len() > 1 {
            return Err("'reservations' with more than one entry are not supported".into());
        }
        let role =
            refined.pop().or(self.at("role").maybe(Self::name)?).filter(|name| &**name != "*");
        Ok(Resource { name: self.at("name").name()?, role, amount })
    }

    pub fn framework(self) -> Result<Arc<FrameworkInfo>> {
        // Mesos skips capabilities that it does not know.
        let kind = |entry: Self| Ok(entry.1["type"].as_str().unwrap_or_default());
        let capabilities = self.object()?.at("capabilities").each(kind)?;
        let roles = match capabilities.contains(&"MULTI_ROLE") {
            true => self.at("roles").roles()?,
            false => vec![self.at("role").maybe(Self::name)?.unwrap_or_else(|| "*".into())],
        };
        let mut json = self.1.clone();
        json.as_object_mut().map(|object| object.remove("id"));
        Ok(Arc::new(FrameworkInfo {
            name: label(self.at("name").text()?, 255),
            roles,
            failover_ms: self
                .at("failover_timeout")
                .maybe(Self::thousandths)?
                .unwrap_or(FAILOVER_MS),
            is_partition_aware: capabilities.contains(&"PARTITION_AWARE"),
            refines_reservations: capabilities.contains(&"RESERVATION_REFINEMENT"),
            json: Field(self.0, &json).json(MAX_INFO_BYTES)?,
        }))
    }

    pub fn executor(self) -> Result<ExecutorSpec> {
        self.at("container").maybe(check_container)?;
        let kind = match self.at("type").maybe(Self::text)? {
            Some("DEFAULT") => ExecutorKind::Default,
            Some(_) | None => Command::read(self.at("command")).map(|_| ExecutorKind::Custom)?,
        };
        let (id, resources) = (self.at("executor_id").id()?, self.at("resources").resources()?);
        Ok(ExecutorSpec { id, kind, resources, json: self.json(MAX_INFO_BYTES)? })
    }

    /// A `TaskInfo`, optionally in a group with this executor. Errors after the ids are stored in
    /// `flaw`: the scheduler receives `TASK_ERROR`, and the other tasks of the call are launched.
    pub fn task(self, group: Option<&ExecutorSpec>) -> Result<TaskSpec> {
        let mut task = TaskSpec {
            id: self.at("task_id").id()?,
            name: label(self.at("name").text()?, 255),
            agent: self.at("agent_id").id()?,
            resources: Resources::default(),
            executor: None,
            flaw: None,
            json: "{}".into(),
        };
        let mut rest = || {
            task.resources = self.at("resources").resources()?;
            task.executor = self.at("executor").maybe(Self::executor)?;
            task.json = Field(self.0, &task_info(self.1)).json(MAX_TASK_BYTES)?;
            if group.is_none() && task.executor.is_some() == self.at("command").given().is_some() {
                return Err("a task must have either 'command' or 'executor'".into());
            }
            let is_custom = group
                .or(task.executor.as_ref())
                .is_some_and(|spec| spec.kind == ExecutorKind::Custom);
            check_task(self, is_custom)?;
            if is_custom { Ok(()) } else { Launchable::read(self).map(drop) }
        };
        task.flaw = rest().err().map(Text::from);
        Ok(task)
    }

    /// A `TaskStatus` of an executor.
    pub fn status(self, now_ms: u64) -> Result<(TaskId, Status)> {
        let name = self.object()?.at("state").text()?;
        let state = STATES.iter().find(|(_, known)| *known == name).map(|(state, _)| *state);
        let more = status_extras(self.1);
        let status = Status {
            state: self.at("state").must_be("a TaskState", state)?,
            source: Source::Executor,
            reason: self.at("reason").maybe(Self::name)?,
            message: self
                .at("message")
                .maybe(Self::text)?
                .map(|text| label(text, MAX_MESSAGE_BYTES)),
            healthy: self.at("healthy").maybe(|field| field.flag(false))?,
            at_ms: self.at("timestamp").maybe(Self::thousandths)?.unwrap_or(now_ms),
            uuid: Some(self.at("uuid").uuid()?),
            more: (more.as_object().is_some_and(|more| !more.is_empty()))
                .then(|| Field(self.0, &more).json(MAX_TASK_BYTES))
                .transpose()?,
        };
        Ok((self.at("task_id").id()?, status))
    }
}

/// Truncates a display text to `max_bytes`.
fn label(text: &str, max_bytes: usize) -> Text {
    text[..text.floor_char_boundary(max_bytes)].into()
}
