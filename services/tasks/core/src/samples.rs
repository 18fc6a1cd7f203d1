//! Values for the tests of the master's parts. Unless a test says otherwise, the agent is `a`, the
//! framework `f`, the app `web` and the role `*`, and a task uses one core.

use alloc::sync::Arc;
use alloc::vec::Vec;

use crate::app::Phase;
use crate::{
    Admission, AgentInfo, AppSpec, BUILT_IN, ContainerId, FrameworkInfo, Offer, Report, Resource,
    Resources, Restart, Slot, Source, Standing, State, Status, Task,
};

pub(crate) fn cpus(count: u64) -> Resources {
    [Resource::scalar("cpus", 1_000 * count)].into_iter().collect()
}

pub(crate) fn admission(resources: Resources) -> Admission {
    let info = AgentInfo {
        hostname: "host".into(),
        resources,
        attributes: [].into(),
        isolation: "".into(),
    };
    Admission {
        info: info.into(),
        standing: Standing::Admitted,
        since_ms: 0,
        reserved: Resources::default(),
        tasks: Vec::new(),
    }
}

pub(crate) fn framework_info() -> Arc<FrameworkInfo> {
    Arc::new(FrameworkInfo {
        name: "f".into(),
        roles: ["*".into()].into(),
        failover_ms: 0,
        is_partition_aware: true,
        refines_reservations: false,
        json: "{}".into(),
    })
}

pub(crate) fn offer(id: &str, resources: Resources) -> Offer {
    Offer {
        id: id.into(),
        framework: "f".into(),
        role: "*".into(),
        agent: "a".into(),
        agent_info: admission(resources.clone()).info,
        resources,
        since_ms: 0,
        executors: Vec::new(),
        unavailability: None,
    }
}

pub(crate) fn report(framework: &str, id: &str, state: State) -> Report {
    let task = Task {
        key: (framework.into(), id.into()),
        name: id.into(),
        role: "*".into(),
        resources: cpus(1),
        container: ContainerId(1),
        executor: None,
    };
    Report { task: task.into(), status: Status::new(state, Source::Agent, 0).into(), pending: None }
}

pub(crate) fn app(instances: u32) -> Arc<AppSpec> {
    Arc::new(AppSpec {
        name: "web".into(),
        request: 0,
        role: "*".into(),
        resources: cpus(1),
        ports: 0,
        instances,
        restart: Restart::Always,
        attributes: Vec::new(),
        json: "{}".into(),
    })
}

pub(crate) fn slot(agent: &str) -> Slot {
    Slot {
        task: report(BUILT_IN, "web.0.1", State::Running).task,
        agent: agent.into(),
        since_ms: 0,
        failures: 0,
        end: None,
        version: 1,
        phase: Phase::Starting,
    }
}
