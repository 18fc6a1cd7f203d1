//! The S3 API in a node. It has no group of its own: it serves the file system.

use synod_cli::program::shell_quote;
use synod_error::ErrorMessage;
use synod_runtime::AnySeed;
use synod_service::{Attachment, Base, Front, OwnPort, Profile, Service, Startup, TableType};

use crate::host::Host;
use crate::settings::Settings;

pub(crate) static PROFILE: Profile = Profile {
    table: Some(TableType::of::<Settings>()),
    ports: &[OwnPort { name: "client", address_key: "address", listen_key: "listen", offset: 800 }],
    requires: Some("fs"),
    front_end_of: Some("fs"),
    reports_readiness: true,
    ..Profile::new("s3")
};

pub static DECLARATION: Service = Service {
    check_settings: |file| Ok(Settings::of(file).map(drop)?),
    startup_text: Some(startup_text),
    ..Service::front_end(PROFILE, 16, |base, service| Ok(seed(base, service)?))
};

fn seed(base: &mut Base<'_>, _: &Service) -> Result<Vec<AnySeed>, ErrorMessage> {
    base.front(|node, file| {
        // A node that joins hosts every service, but needs no port for one that its file does not mention.
        if !file.services.has(PROFILE.name) && Settings::of(file)?.access_key.is_none() {
            return Ok(Front::default());
        }
        let host = Host::open(file, &mut node.metrics)?;
        Ok(Front {
            shown: None,
            stop: Some(Box::pin(host.stopped())),
            attach: Some(Box::new(|node: &Attachment<'_>| host.serve(node.http))),
        })
    });
    Ok(Vec::new())
}

fn startup_text(up: &Startup<'_>) -> String {
    let scheme = if up.cluster.tls.is_some() { "https" } else { "http" };
    let urls = Vec::from_iter(
        up.addresses(&PROFILE, "client").iter().map(|at| format!("{scheme}://{at}")),
    );
    let mut lines = vec![format!("S3 endpoints: {}", up.strong(&urls.join(" ")))];
    let named = up.nodes.iter().find(|node| node.services.has(PROFILE.name));
    let (Some(url), Some(Ok(settings))) = (urls.first(), named.map(Settings::of)) else {
        return lines.remove(0);
    };

    let mut variables = vec![format!("AWS_ENDPOINT_URL={url}"), "AWS_REGION=us-east-1".into()];
    variables.extend(
        up.cluster.tls.as_ref().map(|tls| format!("AWS_CA_BUNDLE={}", shell_quote(&tls.ca))),
    );
    lines.push(format!("  export {}", variables.join(" ")));
    if let (Some(id), Some(secret)) = (&settings.access_key, &settings.secret_key) {
        lines.push(format!("  export AWS_ACCESS_KEY_ID={id} AWS_SECRET_ACCESS_KEY={secret}"));
    }
    lines.push(format!("Each folder in {} is a bucket, as `aws s3 ls` then shows.", settings.root));
    lines.join("\n")
}
