//! `quota`: shows and sets the limits of directories.

use clap::Args;
use serde_json::json;
use synod_cli::exit::Result;
use synod_cli::output::{print_json, table};
use synod_cli::{note, outln};
use synod_fs_client::inode::Op;
use synod_fs_client::quotas::{Amount, QUOTA, Quota};
use synod_fs_client::{Client, Error, Path, Refusal};

use crate::About;
use crate::args::parse_path;
use crate::show::{one_line, size};

/// The value that stands for no limit.
const NONE: u64 = u64::MAX;

#[derive(Args, Debug)]
pub(crate) struct QuotaArgs {
    /// The directory. Without a limit to set, the quotas at and below it are shown
    #[arg(default_value = "/", value_parser = parse_path)]
    path: Path,
    /// Limit the sum of the files' lengths, or `none`
    #[arg(long, value_name = "SIZE", value_parser = |text: &str| limit(text, synod_io::size::parse))]
    bytes: Option<u64>,
    /// Limit the number of files and directories, or `none`
    #[arg(long, value_name = "COUNT", value_parser = |text: &str| limit(text, str::parse))]
    files: Option<u64>,
}

fn limit<E>(
    text: &str,
    parse: fn(&str) -> std::result::Result<u64, E>,
) -> std::result::Result<u64, E> {
    if text.eq_ignore_ascii_case("none") { Ok(NONE) } else { parse(text) }
}

pub(crate) async fn run(client: &Client, args: &QuotaArgs, json: bool) -> Result<()> {
    let path = &args.path;
    let is_change = args.bytes.is_some() || args.files.is_some();
    let mut quotas = set_and_list(client, args, is_change).await.about(path)?;
    quotas.retain(|(other, _)| !is_change || other == path.as_str());

    let mut table = table(&["directory", "bytes", "of", "files", "of"]);
    for (directory, Quota { limit, used, .. }) in &quotas {
        let [max_bytes, max_files] =
            [limit.bytes, limit.files].map(|max| (max != NONE).then_some(max));
        if json {
            print_json(
                &json!({ "path": directory, "bytes": used.bytes, "max_bytes": max_bytes, "files": used.files, "max_files": max_files }),
            );
        }
        table.add_row([
            one_line(directory),
            size(used.bytes, true),
            max_bytes.map_or("-".into(), |max| size(max, true)),
            used.files.to_string(),
            max_files.map_or("-".into(), |max| max.to_string()),
        ]);
    }
    match quotas.is_empty() {
        true => note!(
            "there is no quota {} {}",
            if is_change { "on" } else { "at or below" },
            one_line(path)
        ),
        false if json => {}
        false => outln!("{table}"),
    }
    Ok(())
}

async fn set_and_list(
    client: &Client,
    args: &QuotaArgs,
    is_change: bool,
) -> std::result::Result<Vec<(String, Quota)>, Error> {
    let path = &args.path;
    if !client.status(path).await?.is_directory() {
        return Err(Refusal::NotADirectory.into());
    }
    let quotas = client.quotas(path).await?;
    if !is_change {
        return Ok(quotas);
    }

    // A limit that is not named stays as it is.
    let unlimited = Amount { bytes: NONE, files: NONE };
    let old = quotas.iter().find(|(other, _)| other == path.as_str());
    let old = old.map_or(unlimited, |(_, quota)| quota.limit);
    let limit =
        Amount { bytes: args.bytes.unwrap_or(old.bytes), files: args.files.unwrap_or(old.files) };
    let value = (limit != unlimited).then(|| limit.encode());
    client
        .perform(Op::SetAttribute { subject: path.into(), name: QUOTA.into(), value, exists: None })
        .await?;
    client.quotas(path).await
}
