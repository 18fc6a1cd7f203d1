//! The facts from which a service writes its paragraph in the output of `synod up`.

use synod_cli::program::shell_quote;
use synod_cluster::config::Cluster;

use crate::{Node, Profile};

/// A local cluster that has become ready.
#[derive(Clone, Copy, Debug)]
pub struct Startup<'a> {
    /// The cluster, as its clients see it.
    pub cluster: &'a Cluster,
    /// The files of its nodes.
    pub nodes: &'a [Node],
}

impl Startup<'_> {
    /// Emphasizes text that the reader will copy.
    pub fn strong(&self, text: &str) -> String {
        let strong = anstyle::Style::new().bold();
        format!("{strong}{text}{strong:#}")
    }

    /// The announced address of the port called `port` on each node that names the service.
    pub fn addresses(&self, profile: &Profile, port: &str) -> Vec<String> {
        let index = profile.ports.iter().position(|own| own.name == port);
        let index = index.expect("the service has declared this port");
        let nodes = self.nodes.iter().filter(|node| node.services.has(profile.name));
        let ports = nodes.filter_map(|node| profile.addresses(node).ok());
        ports.map(|ports| ports[index].announced.clone()).collect()
    }

    /// Adapts a line to TLS, if the cluster uses it: URLs become `https`, and a call of `program`
    /// gets curl's flags for certificates.
    pub fn secured(&self, program: &str, line: &str) -> String {
        let Some(tls) = &self.cluster.tls else { return line.into() };
        let Some((cert, key)) = tls.files().own else { return line.into() };
        let [ca, cert, key] = [&tls.ca, &cert, &key].map(|path| shell_quote(path));
        let call = format!("{program} --cacert {ca} --cert {cert} --key {key} ");
        line.replace("http://", "https://").replace(&format!("{program} "), &call)
    }
}
