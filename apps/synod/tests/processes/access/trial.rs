//! Sends the table's requests to one cluster, and reports all answers that differ from the table.
//!
//! 1. Root plants data under the names `shop` and `bank`. That of `bank` contains the secret.
//! 2. Every caller sends each request that it must be refused. Root reads the same state before and
//!    after.
//! 3. Every caller sends the other requests. Each must succeed once, which shows that the refused
//!    one was valid. Repetitions may fail for other reasons than access, as a second deletion does.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use base64::prelude::{BASE64_STANDARD, Engine};
use futures_util::future::join_all;
use serde_json::Value;
use tokio::time::sleep;

use super::caller::Caller;
use super::coverage::{self, Route};
use super::table::{Protocol, Purpose, Row, Section, Table};
use crate::cluster::{TIMEOUT, until};

/// Part of all data of `bank`, and of the passwords. Only root and the nodes' user may see it.
pub(super) const SECRET: &str = "TOPSECRET471";

/// The name that the user `shop` may use, and one that no user may use.
const SHOP: &str = "shop";
const BANK: &str = "bank";

const PAUSE: Duration = Duration::from_millis(100);
/// Time for which a request is repeated once the test has failed anyway.
const SHORT_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of findings that are printed for one request.
const MAX_SHOWN: usize = 3;

pub(super) struct Trial {
    table: Table,
    /// The caller that plants and reads the data.
    root: Caller,
    callers: Vec<Caller>,
    secrets: Vec<String>,
    /// The addresses of each node, by the names of its ports.
    nodes: Vec<BTreeMap<String, String>>,
    routes: Vec<Route>,
    /// The captured values, by name and variable.
    variables: RefCell<BTreeMap<(&'static str, &'static str), String>>,
    timeout: Cell<Duration>,
    /// The findings, by the line and the request of their row.
    findings: RefCell<BTreeMap<(usize, &'static str), Vec<String>>>,
}

/// A row, with a value for `$name`.
#[derive(Clone, Copy)]
struct Case<'a> {
    section: &'a Section,
    row: &'a Row,
    name: &'static str,
}

/// The address of a leader's or follower's port.
struct Target {
    role: &'static str,
    address: String,
}

fn body(answer: &str) -> &str {
    answer.split_once("\r\n\r\n").map_or(answer, |(_, body)| body)
}

async fn get_json(caller: &Caller, address: &str, path: &str) -> Option<Value> {
    let answer = caller.call(Protocol::Http, address, &format!("GET {path}")).await;
    serde_json::from_str(body(&answer)).ok()
}

impl Trial {
    /// Waits for the ports of the nodes at these HTTP addresses, which are in the order of their ids.
    pub(super) async fn new(
        https: &[String],
        root: Caller,
        callers: Vec<Caller>,
        mut secrets: Vec<String>,
    ) -> Self {
        let table = Table::read();
        let ports = Vec::from_iter(table.sections.iter().flat_map(|section| &section.ports));
        let mut nodes = Vec::new();
        for http in https {
            let addresses = until("the node has opened all ports", async || {
                let members = get_json(&root, http, "/members").await?;
                let own = members.as_array()?.iter().find(|member| member["http"] == **http)?;
                let text = |value: &Value| value.as_str().unwrap().to_owned();
                let announced = own["ports"].as_array()?.iter();
                let mut addresses: BTreeMap<_, _> =
                    announced.map(|port| (text(&port["name"]), text(&port["address"]))).collect();
                addresses.extend(["http", "client"].map(|port| (port.into(), text(&own[port]))));
                let is_open = |port: &&&str| !port.contains(' ') || addresses.contains_key(**port);
                ports.iter().all(is_open).then_some(addresses)
            });
            nodes.push(addresses.await);
        }
        let routes =
            coverage::routes(&root.call(Protocol::Http, &https[0], "GET /debug/router").await);

        // etcd's gateway encodes keys and values, in which the secret may start at any offset.
        let encoded = ["", "x", "xx"].map(|start| BASE64_STANDARD.encode([start, SECRET].concat()));
        secrets.extend(encoded.map(|text| text[4..16].to_owned()));
        secrets.extend([SECRET, "PRIVATE KEY"].map(String::from));
        Self {
            table,
            root,
            callers,
            secrets,
            nodes,
            routes,
            variables: RefCell::default(),
            timeout: Cell::new(TIMEOUT),
            findings: RefCell::default(),
        }
    }

    pub(super) async fn run(&self) {
        let start = Instant::now();
        for case in self.cases(Purpose::Plant) {
            self.plant(case).await;
        }
        self.check_coverage().await;
        let before = self.read_state().await;
        eprintln!("{:?}: the data is planted", start.elapsed());

        for section in &self.table.sections {
            let targets = self.targets(section).await;
            let pairs = self
                .callers
                .iter()
                .flat_map(|caller| targets.iter().map(move |target| (caller, target)));
            join_all(pairs.map(|(caller, target)| self.expect_refusals(section, caller, target)))
                .await;
        }
        for ((case, before), (_, after)) in before.iter().zip(self.read_state().await) {
            if *before != after {
                self.report(*case, format!("refused requests changed\n{before}\nto\n{after}"));
            }
        }
        eprintln!("{:?}: the refusals are checked", start.elapsed());

        for section in &self.table.sections {
            let targets = self.targets(section).await;
            for case in self.cases_of(section, Purpose::Access) {
                if !case.row.is_destructive {
                    self.expect_service(case, &targets).await;
                }
            }
        }

        let mut report = String::new();
        for ((line, request), findings) in self.findings.borrow().iter() {
            report += &format!("table.txt:{line}: {request:.120} ({} times)\n", findings.len());
            let shown = if *line == 0 { findings.len() } else { MAX_SHOWN };
            report.extend(findings.iter().take(shown).map(|finding| format!("    {finding}\n")));
        }
        assert!(report.is_empty(), "\n{report}");
    }

    fn has(&self, name: &str) -> bool {
        self.callers.iter().any(|caller| caller.name == name)
    }

    fn has_route(&self, section: &Section, row: &Row) -> bool {
        section.protocol != Protocol::Http
            || self.routes.is_empty()
            || coverage::route_of(&self.routes, &self.table.with_constants(row.request)).is_some()
    }

    async fn check_coverage(&self) {
        let redis = &self.nodes[0]["redis client"];
        let list = self.root.call(Protocol::Resp, redis, "COMMAND LIST").await;
        let commands = Vec::from_iter(list.lines().skip(2).step_by(2));
        let mut gaps = coverage::gaps(&self.table, &self.routes, &commands);

        // Only the secure cluster has all routes.
        for section in self.table.sections.iter().filter(|_| self.has("root")) {
            let unrouted = section.rows.iter().filter(|row| !self.has_route(section, row));
            gaps.extend(unrouted.map(|row| format!("line {} has no route", row.line)));
        }
        if !gaps.is_empty() {
            self.findings.borrow_mut().insert((0, "coverage"), gaps);
        }
    }

    fn cases(&self, purpose: Purpose) -> impl Iterator<Item = Case<'_>> {
        self.table.sections.iter().flat_map(move |section| self.cases_of(section, purpose))
    }

    /// The cases with this purpose that apply to the cluster, in the table's order.
    fn cases_of<'a>(&self, section: &'a Section, purpose: Purpose) -> Vec<Case<'a>> {
        let mut cases = Vec::new();
        for row in section.rows.iter().filter(|row| row.purpose == purpose) {
            let has_callers =
                purpose == Purpose::Access || row.callers.iter().all(|name| self.has(name));
            if !has_callers || !self.has_route(section, row) {
                continue;
            }
            let bank = Case { section, row, name: BANK };
            cases.push(bank);
            if self.has(SHOP) && self.table.with_constants(row.request).contains("$name") {
                cases.push(Case { name: SHOP, ..bank });
            }
        }
        cases
    }

    fn address(&self, node: usize, protocol: Protocol, port: &str) -> String {
        let port = match protocol {
            Protocol::Http => "http",
            Protocol::Etcd | Protocol::Native => "client",
            _ => port,
        };
        self.nodes[node % self.nodes.len()][port].clone()
    }

    /// A follower and the leader of each port's service. The follower comes first, so that a change
    /// that succeeds only once is a forwarded one.
    async fn targets(&self, section: &Section) -> Vec<Target> {
        let mut targets = Vec::new();
        for port in &section.ports {
            let service = port.split(' ').next().unwrap().replace("s3", "fs");
            let leader = until("the service has a leader", async || {
                let status = get_json(&self.root, &self.nodes[0]["http"], "/status").await?;
                status["services"][&service]["leader"].as_u64()
            });
            let leader = leader.await as usize - 1;
            for (role, node) in [("follower", leader + 1), ("leader", leader)] {
                targets.push(Target { role, address: self.address(node, section.protocol, port) });
            }
        }
        targets
    }

    /// Replaces the variables and each `base64(TEXT)`.
    fn expand(&self, case: Case<'_>, text: &str) -> String {
        let is_public = case.name == SHOP || case.section.is_open && self.has("visitor");
        let secret = if is_public { "harmless" } else { SECRET };
        let owner = if case.name == SHOP { "\"shop\"" } else { "null" };
        let mut text = self.table.with_constants(text);
        for (variable, value) in [("$name", case.name), ("$secret", secret), ("$owner", owner)] {
            text = text.replace(variable, value);
        }
        for ((name, variable), value) in self.variables.borrow().iter() {
            if *name == case.name {
                text = text.replace(&format!("${variable}"), value);
            }
        }

        while let Some((before, rest)) = text.split_once("base64(") {
            let (plain, after) = rest.split_once(')').unwrap();
            text = format!("{before}{}{after}", BASE64_STANDARD.encode(plain));
        }
        text
    }

    fn is_success(&self, case: Case<'_>, answer: &str) -> bool {
        match case.row.success {
            Some(part) => answer.contains(&self.expand(case, part)),
            None => ["<2", "<101>", "<ok>"].iter().any(|status| answer.starts_with(status)),
        }
    }

    /// Repeats the request until `is_final` accepts the answer, since any node may stall or lose its
    /// lead. Also returns whether an earlier attempt may have taken effect.
    async fn call(
        &self,
        case: Case<'_>,
        caller: &Caller,
        address: &str,
        is_final: impl Fn(&str) -> bool,
    ) -> (String, bool) {
        let request = self.expand(case, case.row.request);
        let start = Instant::now();
        let mut was_interrupted = false;
        loop {
            let answer = caller.call(case.section.protocol, address, &request).await;
            let leak = self.secrets.iter().find(|secret| answer.contains(*secret));
            if let Some(secret) = leak.filter(|_| caller.name != self.root.name) {
                self.report(case, format!("{} has received {secret}", describe(caller)));
            }

            if is_final(&answer) {
                return (answer, was_interrupted);
            }
            if start.elapsed() > self.timeout.get() {
                self.timeout.set(SHORT_TIMEOUT);
                self.report(case, format!("{} kept getting {}", describe(caller), brief(&answer)));
                return (answer, false);
            }
            was_interrupted |= case.section.is("transient", &answer);
            sleep(PAUSE).await;
        }
    }

    async fn plant(&self, case: Case<'_>) {
        for port in &case.section.ports {
            let address = self.address(0, case.section.protocol, port);
            let Some((variable, before)) = case.row.capture else {
                // A repetition may find that the data exists. The state shows whether it does.
                let is_final = |answer: &str| !case.section.is("transient", answer);
                let (answer, was_interrupted) =
                    self.call(case, &self.root, &address, is_final).await;
                if !self.is_success(case, &answer) && !was_interrupted {
                    self.report(case, format!("root got {}", brief(&answer)));
                }
                continue;
            };

            let is_final = |answer: &str| answer.contains(before) && self.is_success(case, answer);
            let (answer, _) = self.call(case, &self.root, &address, is_final).await;
            let rest = answer.split_once(before).unwrap_or_default().1;
            let value = rest.split(['"', '<', ',', '}', '\r']).next().unwrap();
            self.variables.borrow_mut().insert((case.name, variable), value.into());
        }
    }

    /// Reads the state at every node, once that node has the planted data.
    async fn read_state(&self) -> Vec<(Case<'_>, String)> {
        let mut state = Vec::new();
        for case in self.cases(Purpose::State) {
            for port in &case.section.ports {
                for node in 0..self.nodes.len() {
                    let address = self.address(node, case.section.protocol, port);
                    let is_final = |answer: &str| self.is_success(case, answer);
                    let (answer, _) = self.call(case, &self.root, &address, is_final).await;
                    let fields = body(&answer).split_inclusive([',', '{', '}']);
                    let stable = fields.filter(|field| !case.section.is("volatile", field));
                    state.push((case, stable.collect()));
                }
            }
        }
        state
    }

    async fn expect_refusals(&self, section: &Section, caller: &Caller, target: &Target) {
        for case in self.cases_of(section, Purpose::Access) {
            if !case.concerns(caller) || case.serves(caller) {
                continue;
            }
            let is_final =
                |answer: &str| case.is_refusal(answer) || !section.is("transient", answer);
            let (answer, _) = self.call(case, caller, &target.address, is_final).await;
            if !case.is_refusal(&answer) {
                let Target { role, .. } = target;
                let who = describe(caller);
                self.report(
                    case,
                    format!("{who} is not refused at the {role}: {}", brief(&answer)),
                );
            }
        }
    }

    async fn expect_service(&self, case: Case<'_>, targets: &[Target]) {
        let served =
            self.callers.iter().filter(|caller| case.concerns(caller) && case.serves(caller));
        let mut calls = served.flat_map(|caller| {
            targets.iter().map(move |target| self.call_served(case, caller, target))
        });

        // The first call runs alone, so that it meets the state that the table expects.
        let Some(first) = calls.next() else { return };
        let first = first.await;
        let others = join_all(calls).await;
        if let Err(answer) = first
            && others.iter().all(Result::is_err)
        {
            self.report(case, format!("the request never succeeds: {}", brief(&answer)));
        }
    }

    /// Returns the answer if the request has not succeeded.
    async fn call_served(
        &self,
        case: Case<'_>,
        caller: &Caller,
        target: &Target,
    ) -> Result<(), String> {
        let is_final =
            |answer: &str| self.is_success(case, answer) || !case.section.is("transient", answer);
        let (answer, was_interrupted) = self.call(case, caller, &target.address, is_final).await;
        if case.section.is("refusal", &answer) {
            let Target { role, .. } = target;
            let who = describe(caller);
            self.report(case, format!("{who} is refused at the {role}: {}", brief(&answer)));
        }
        if was_interrupted || self.is_success(case, &answer) { Ok(()) } else { Err(answer) }
    }

    fn report(&self, case: Case<'_>, finding: String) {
        let mut findings = self.findings.borrow_mut();
        if !findings.contains_key(&(case.row.line, case.row.request)) {
            // A run that is cut short shows this much.
            eprintln!("{}: {:.60}: {finding}", case.row.line, case.row.request);
        }
        let of_row = findings.entry((case.row.line, case.row.request)).or_default();
        of_row.push([case.name.into(), finding].join(": "));
    }
}

impl Case<'_> {
    /// Under the name `shop`, other callers would only repeat their requests for `bank`.
    fn concerns(&self, caller: &Caller) -> bool {
        caller.speaks(self.section.protocol) && (self.name == BANK || caller.name == SHOP)
    }

    fn serves(&self, caller: &Caller) -> bool {
        let lists = |name| self.row.callers.contains(&name);
        match caller.name {
            "visitor" if self.section.is_open && lists("owner") => true,
            SHOP if lists("prefix") => self.name == SHOP,
            name => lists(name),
        }
    }

    fn is_refusal(&self, answer: &str) -> bool {
        self.section.is("refusal", answer)
            || self.row.refusal.is_some_and(|part| answer.contains(part))
    }
}

fn describe(caller: &Caller) -> String {
    let proxy = if caller.is_proxy { " through a proxy" } else { "" };
    let console = if caller.is_console { " in the console" } else { "" };
    format!("{}{proxy}{console}", caller.name)
}

/// The status and the start of the body.
fn brief(answer: &str) -> String {
    let (status, rest) = answer.split_once(' ').unwrap_or((answer, ""));
    format!("{status} {:.240}", body(rest).escape_debug().to_string())
}
