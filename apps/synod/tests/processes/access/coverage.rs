//! Lists the routes and commands that the servers have, and finds those without a row in the table.
//!
//! Routes come from a running node's router, and Redis's commands from `COMMAND LIST`. Tables that no
//! request reveals are read from the servers' source files.

use super::table::{self, Protocol, Purpose, Section, Table};

/// A path pattern of the router, with one of its methods, or `None` if it takes all.
pub(super) type Route = (Option<String>, String);

/// Parses the answer of `/debug/router`, which is the debug output of axum's `Router`.
pub(super) fn routes(router: &str) -> Vec<Route> {
    let router = router.split("fallback_router").next().unwrap();
    let (endpoints, paths) = router.split_once("node: Node").unwrap_or_default();

    let mut routes = Vec::new();
    for entry in paths.split("RouteId(").skip(1) {
        let id = entry.split_inclusive(')').next().unwrap();
        let path = entry.split('"').nth(1).unwrap();
        let endpoint = endpoints.split("RouteId(").find(|entry| entry.starts_with(id)).unwrap();

        let is_served = |method: &&str| {
            let handler = endpoint.split_once(&format!(" {method}: "));
            handler.is_some_and(|(_, handler)| !handler.starts_with("None"))
        };
        let methods = ["get", "head", "post", "put", "patch", "delete", "options"];
        let methods = Vec::from_iter(methods.into_iter().filter(is_served));
        if methods.is_empty() {
            routes.push((None, path.to_owned()));
        }
        routes.extend(methods.iter().map(|method| (Some(method.to_uppercase()), path.to_owned())));
    }
    routes
}

/// The route that takes an HTTP request. As in axum, a fixed segment wins over a parameter.
pub(super) fn route_of<'a>(routes: &'a [Route], request: &str) -> Option<&'a Route> {
    let (method, rest) = request.split_once(' ')?;
    let path = rest.split([' ', '?']).next()?;
    let takes_path = |pattern: &str| {
        let mut segments = path.split('/');
        for part in pattern.split('/') {
            match segments.next() {
                Some(segment) if part.starts_with("{*") => return !segment.is_empty(),
                Some(segment)
                    if part == segment || part.starts_with('{') && !segment.is_empty() => {}
                _ => return false,
            }
        }
        segments.next().is_none()
    };
    routes
        .iter()
        .filter(|(own, pattern)| {
            own.as_ref().is_none_or(|own| own == method) && takes_path(pattern)
        })
        .min_by_key(|(_, pattern)| pattern.matches('{').count())
}

fn requests(section: &Section) -> impl Iterator<Item = &'static str> {
    section.rows.iter().filter(|row| row.purpose == Purpose::Access).map(|row| row.request)
}

/// Describes each route and command that has no row. A row without a command needs no check here,
/// since root's request then fails.
pub(super) fn gaps(table: &Table, routes: &[Route], redis_commands: &[&str]) -> Vec<String> {
    let requests_by = |protocol| {
        let sections = table.sections.iter().filter(move |section| section.protocol == protocol);
        sections.flat_map(requests)
    };
    let mut gaps = Vec::new();
    if routes.is_empty() || redis_commands.is_empty() {
        gaps.push("the node does not list its routes, or its Redis commands".to_owned());
    }

    let covered = requests_by(Protocol::Http)
        .filter_map(|request| route_of(routes, &table.with_constants(request)));
    let covered = Vec::from_iter(covered);
    for route in routes.iter().filter(|route| !covered.contains(route)) {
        gaps.push(format!("the route {route:?} has no row"));
    }

    for command in redis_commands {
        let words = format!("{} ", command.replace('|', " ").to_uppercase());
        if !requests_by(Protocol::Resp).any(|request| format!("{request} ").starts_with(&words)) {
            gaps.push(format!("the Redis command {command} has no row"));
        }
    }

    for section in &table.sections {
        for directive in section.values("commands") {
            gaps.extend(gaps_by_source(section, directive));
        }
    }
    gaps
}

/// Checks a directive `commands PATTERN FILE START`.
fn gaps_by_source(section: &Section, directive: &str) -> Vec<String> {
    let (pattern, rest) = directive.split_once(' ').unwrap();
    let (file, start) = rest.split_once(' ').unwrap();
    let mut source = table::read(file).split_once(start).unwrap_or_default().1;
    if start.starts_with("const ") {
        // The type of a constant has brackets too.
        source = source.split_once('=').unwrap_or_default().1;
    }
    let names = names_in(source.split_once(['[', '{']).unwrap_or_default().1);
    if names.is_empty() {
        return vec![format!("{file} has no list after {start:?}")];
    }

    // The source may spell `make_bucket` as `MakeBucket`.
    let normalize = |text: &str| text.to_lowercase().replace('_', "");
    let has_row = |name: &&str| {
        let wanted = normalize(&pattern.replace('%', name));
        requests(section).any(|request| {
            let request = format!("^{}", normalize(request));
            request.split(&wanted).skip(1).any(|rest| !rest.starts_with(is_in_name))
        })
    };
    let missing = names.into_iter().filter(|name| !has_row(name));
    missing.map(|name| format!("{name} of {file} has no row")).collect()
}

fn is_in_name(character: char) -> bool {
    character.is_alphanumeric() || "_-/".contains(character)
}

/// The names in the Rust list whose opening bracket precedes `source`: the first name of each
/// element, or in a `match` the strings of each arm's pattern, except the first.
fn names_in(source: &'static str) -> Vec<&'static str> {
    let mut names = Vec::new();
    let mut depth = 0;
    let mut needs_name = true;
    for line in source.lines().map(str::trim).filter(|line| !line.starts_with(['/', '#'])) {
        if let Some((pattern, _)) = line.split_once(" => ").filter(|_| depth == 0) {
            names.extend(pattern.split('"').skip(3).step_by(2));
            needs_name = false;
        }
        for (offset, character) in line.char_indices() {
            match character {
                '(' | '[' | '{' => depth += 1,
                ')' | ']' | '}' if depth == 0 => return names,
                ')' | ']' | '}' => depth -= 1,
                ',' | ';' if depth == 0 => needs_name = true,
                _ if needs_name && character.is_alphabetic() => {
                    names.extend(line[offset..].split(|next| !is_in_name(next)).next());
                    needs_name = false;
                }
                _ => {}
            }
        }
    }
    names
}
