//! The addresses and example commands of a local cluster, in full or as a summary for one screen.

use std::io::{self, IsTerminal};
use std::path::Path;
use std::slice;

use anstream::adapter::strip_str;
use synod_cli::program::{program, shell_quote};
use synod_cluster::config::{Cluster, Node};
use synod_cluster::layout;
use synod_host::{SERVICES, Service};
use synod_service::Startup;

use super::DEFAULT_DIR;
use super::output::{reached_by_default, services};

/// The rows of a standard terminal, less one for the cursor.
pub(super) const MAX_ROWS: usize = 23;
/// The columns of a standard terminal.
const COLUMNS: usize = 80;

const EXAMPLES_HEADING: &str = "Try it:";
const STATUS_EXAMPLE: &str = "{synod} status{cluster}";

/// The rows that these texts take on a standard terminal, where long lines wrap.
pub(super) fn rows(texts: &[String]) -> usize {
    let lines = texts.iter().flat_map(|text| text.split('\n'));
    lines.map(|line| strip_str(line).to_string().chars().count().div_ceil(COLUMNS).max(1)).sum()
}

/// The facts from which the texts are made.
pub(super) struct Guide<'a> {
    cluster: &'a Cluster,
    dir: &'a Path,
    files: Vec<Node>,
    services: Vec<Service>,
    /// The flag with which commands reach the cluster. Empty if they need none.
    cluster_flag: String,
    /// The line with the console's token, if it may be printed.
    link: Option<String>,
}

impl<'a> Guide<'a> {
    pub(super) async fn of(cluster: &'a Cluster, dir: &'a Path) -> Self {
        let files = cluster.nodes.iter().map(|node| layout::node_file(dir, node.id));
        let files = Vec::from_iter(files.filter_map(|file| Node::read(&file).ok()));
        let cluster_flag = match reached_by_default(dir) {
            true => String::new(),
            false => format!(" --cluster {}", shell_quote(&dir.join(layout::CLUSTER_FILE))),
        };
        let services = services(cluster, dir);
        let mut guide = Self { cluster, dir, files, services, cluster_flag, link: None };

        // A secure cluster has logins instead.
        if cluster.tls.is_none()
            && io::stdout().is_terminal()
            && let Some(http) = guide.http_address()
        {
            guide.link = crate::commands::ui::offer_link(http).await;
        }
        guide
    }

    /// Every address, key and example. Each text is printed with a newline.
    pub(super) fn full(&self) -> Vec<String> {
        let mut texts = self.console();
        for service in SERVICES.iter().filter(|service| self.first_host(service).is_some()) {
            if let Some(text) = service.declaration().startup_text {
                texts.push(format!("{}\n", text(&self.startup())));
            }
        }

        texts.push(EXAMPLES_HEADING.to_owned());
        texts.extend(self.services.iter().flat_map(examples).map(|hint| self.command(&hint)));
        texts.extend([self.command(STATUS_EXAMPLE), String::new()]);
        texts
    }

    /// Lists one address of each service, the examples that fit in `max_rows`, and the command that
    /// prints the rest.
    pub(super) fn summary(&self, max_rows: usize) -> Vec<String> {
        let mut texts = self.console();
        let addresses = Vec::from_iter(SERVICES.iter().filter_map(|service| self.address(service)));
        if !addresses.is_empty() {
            texts.push(format!("{}\n", addresses.join("\n")));
        }

        // Commands contain the program's path unless it is in `PATH`, so they may wrap.
        let pointer = [self.how_to_see_all()];
        let hints = self.services.iter().take(1).flat_map(|service| service.hints.iter().copied());
        let mut commands =
            Vec::from_iter(hints.chain([STATUS_EXAMPLE]).map(|hint| self.command(hint)));
        while !commands.is_empty() {
            let block = [format!("{EXAMPLES_HEADING}\n{}\n", commands.join("\n"))];
            if rows(&texts) + rows(&block) + rows(&pointer) <= max_rows {
                texts.extend(block);
                break;
            }
            commands.pop();
        }

        texts.extend(pointer);
        texts
    }

    fn startup(&self) -> Startup<'_> {
        Startup { cluster: self.cluster, nodes: &self.files }
    }

    fn http_address(&self) -> Option<&str> {
        self.cluster.nodes.iter().find_map(|node| node.http.as_deref())
    }

    /// The file of the first node that hosts the service.
    fn first_host(&self, service: &Service) -> Option<&Node> {
        self.files.iter().find(|file| file.services.has(service.name))
    }

    fn console(&self) -> Vec<String> {
        let Some(http) = self.http_address() else { return Vec::new() };
        let startup = self.startup();
        let url = startup.secured("curl", &format!("http://{http}/"));

        let mut texts = vec![format!("Console: {}", startup.strong(&url))];
        texts.extend(self.link.clone());
        if self.cluster.tls.is_some() {
            texts.push(crate::commands::ui::how_to_log_in(&self.cluster_flag));
        }
        texts.push(String::new());
        texts
    }

    /// The service's address on one node, if it has a text for the start.
    fn address(&self, service: &Service) -> Option<String> {
        let text = service.declaration().startup_text?;
        let file = self.first_host(service)?;

        // The first line of the text lists the addresses of all the nodes that it is given.
        let mut cluster = self.cluster.clone();
        cluster.nodes.truncate(1);
        let text = text(&Startup { cluster: &cluster, nodes: slice::from_ref(file) });
        text.lines().next().map(str::to_owned)
    }

    /// An example as an indented line, with its placeholders filled in.
    fn command(&self, hint: &str) -> String {
        let startup = self.startup();
        let hint = hint.replace("{http}", self.http_address().unwrap_or_default());
        let hint = startup.secured("curl", &hint);
        let hint = hint.replace("{synod}", program()).replace("{cluster}", &self.cluster_flag);
        format!("  {}", startup.strong(&hint))
    }

    fn how_to_see_all(&self) -> String {
        let dir_flag = match self.dir == Path::new(DEFAULT_DIR) {
            true => String::new(),
            false => format!(" --dir {}", shell_quote(self.dir)),
        };
        format!("`{} up --show{dir_flag}` prints all addresses, keys and examples.", program())
    }
}

/// The example commands of a service, with placeholders.
fn examples(service: &Service) -> impl Iterator<Item = String> {
    let requests = service.tries.iter();
    let requests = requests.map(|(path, body)| format!("curl http://{{http}}/{path} -d '{body}'"));
    service.hints.iter().map(ToString::to_string).chain(requests)
}
