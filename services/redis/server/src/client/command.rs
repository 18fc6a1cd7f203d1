//! `COMMAND`, from which cluster clients learn where each command has its keys.

use synod_redis_keyspace::Reply;
use synod_redis_keyspace::command::{COMMANDS, Command};

use super::subcommand;

/// Maximum number of names in one request, which bounds the reply.
const MAX_NAMES: usize = 1_024;

pub(super) fn run(args: &[&[u8]], reply: &mut Reply<'_>) {
    match (subcommand(args).as_str(), args.get(2..)) {
        (_, None) | ("info", Some([])) => {
            reply.array(COMMANDS.len());
            COMMANDS.iter().for_each(|command| command.write_info(reply));
        }
        ("info", Some(names)) if names.len() > MAX_NAMES => {
            reply.error(&format!("ERR at most {MAX_NAMES} commands can be named"));
        }
        ("info", Some(names)) => {
            reply.array(names.len());
            for name in names {
                match Command::find(name) {
                    Some(command) => command.write_info(reply),
                    None => reply.null(),
                }
            }
        }
        ("count", Some([])) => reply.integer(COMMANDS.len() as i64),
        ("list", Some([])) => {
            reply.array(COMMANDS.len());
            COMMANDS.iter().for_each(|command| reply.bulk(command.name.as_bytes()));
        }
        ("getkeys", Some(request @ [name, ..])) => match Command::find(name) {
            None => reply.error("ERR Invalid command specified"),
            Some(command) if !command.accepts(request.len()) => {
                reply.error("ERR Invalid number of arguments specified for command");
            }
            Some(command) => match command.key_positions(request).count() {
                0 => reply.error("ERR The command has no key arguments"),
                count => {
                    reply.array(count);
                    command
                        .key_positions(request)
                        .for_each(|position| reply.bulk(request[position]));
                }
            },
        },
        ("help", _) => {
            reply.help("COMMAND", &["COUNT", "INFO [<name> ...]", "LIST", "GETKEYS <command>"]);
        }
        ("list", _) => reply.error("ERR COMMAND LIST has no filters here"),
        (name @ ("count" | "getkeys"), _) => reply.wrong_arity(&format!("command|{name}")),
        _ => reply.unknown_subcommand(args),
    }
}
