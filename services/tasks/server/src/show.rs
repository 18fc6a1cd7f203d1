//! `/tasks/show`: the definition of an app, its versions, and what its tasks use.

use std::collections::{BTreeMap, BTreeSet};

use axum::http::{StatusCode, Uri};
use futures_util::future::join_all;
use synod_http::refuse;
use synod_rights::Kind;
use synod_tasks_client::api::{MeasuredTask, Shown, Usage, Version};
use synod_tasks_core::{App, Cluster, Link};

use crate::access::Access;
use crate::agents::AgentRequest;
use crate::changes::describe;
use crate::operator_routes::needed;
use crate::overview;
use crate::request::{Answer, AtMaster, bad, respond};

/// Maximum agents that one request asks to measure. The tasks of further ones show no use.
const MAX_MEASURED: usize = 100;

pub(crate) async fn show(master: AtMaster, access: Access, uri: Uri) -> Answer {
    let name = needed(&uri, "name").map_err(bad)?;
    access.require(Kind::Read, &name)?;
    let missing = refuse(StatusCode::NOT_FOUND, format!("there is no app {name}"));
    let front = master.0.clone();
    let render = move |cluster: &Cluster| {
        let app = cluster.registry.apps.get(&name.as_str().into())?;
        let overview = overview::overview(cluster, &front, &access, Some(&name));
        let tasks = overview.tasks.into_iter().map(|task| MeasuredTask { task, used: None });
        let shown = Shown {
            apps: overview.apps.try_into().ok()?,
            tasks: tasks.collect(),
            more_tasks: overview.more_tasks,
            definition: definition(app, access.has(Kind::Write, &name)),
            versions: versions(cluster, app),
        };
        Some((shown, measuring_links(cluster, app)))
    };
    let (mut shown, links) = master.look(render).await?.ok_or(missing)?;

    let answers = links.into_iter().map(|link| master.0.readers.ask(link, AgentRequest::Measure));
    let answers = join_all(answers).await.into_iter().flatten().flatten();
    let mut uses = BTreeMap::<String, Usage>::new();
    for piece in answers {
        uses.append(&mut serde_json::from_slice(&piece.bytes).unwrap_or_default());
    }
    for MeasuredTask { task, used } in &mut shown.tasks {
        *used = uses.get(&task.container).copied();
    }
    Ok(respond(&shown))
}

/// The keys of `app.toml`. Variables often hold passwords, so their values need the right to change the app.
fn definition(app: &App, shows_variables: bool) -> BTreeMap<String, String> {
    let keys = describe(&app.spec, app.instances, app.settings(), app.options()).into_iter();
    let is_hidden = |key: &str| !shows_variables && key.starts_with("env.");
    keys.map(|(key, value)| if is_hidden(&key) { (key, "(hidden)".into()) } else { (key, value) })
        .collect()
}

fn versions(cluster: &Cluster, app: &App) -> Vec<Version> {
    // A version is in the history once more for each rollback that has left it.
    let current = app.history().position(|past| past.version == app.version());
    let versions = app.history().enumerate().map(|(index, past)| Version {
        version: past.version,
        state: past.state,
        age_s: cluster.now_ms.saturating_sub(past.since_ms) / 1_000,
        reason: past.reason.clone(),
        is_current: Some(index) == current,
    });
    versions.collect()
}

/// The links of the agents that run the app's tasks.
fn measuring_links(cluster: &Cluster, app: &App) -> Vec<Link> {
    let agents: BTreeSet<_> =
        (0..app.instances).flat_map(|n| app.tasks_of(n)).map(|slot| &slot.agent).collect();
    let links = agents
        .into_iter()
        .filter_map(|id| cluster.agents.get(id).filter(|agent| !agent.is_silent)?.link);
    links.take(MAX_MEASURED).collect()
}
