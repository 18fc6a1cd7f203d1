//! The permissions that commands need, and their check against a connection's user.

use synod_error::{ErrorMessage, bail, message};
use synod_http::Caller;
use synod_redis_keyspace::command::{Command, Id};
use synod_rights::{CLUSTER, Kind, Names, Need, Permission};

/// The clients to whom the port for Sentinel shows the nodes' addresses and its events.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Discovery {
    ForAnyone,
    /// A login is enough, without any permission.
    ForUsers,
}

pub(crate) struct Access {
    /// The name in permissions.
    service: &'static str,
    /// `None` until the client has authenticated.
    caller: Option<Caller>,
    /// A further limit, which a node sets while it forwards the commands of a user.
    restriction: Option<Vec<Permission>>,
    /// Whether no command needs a check.
    is_unlimited: bool,
    /// Set at the port for Sentinel.
    pub discovery: Option<Discovery>,
}

impl Access {
    pub(crate) fn new(service: &'static str, caller: Option<Caller>) -> Self {
        let mut access =
            Self { service, caller: None, restriction: None, is_unlimited: false, discovery: None };
        access.set_caller(caller);
        access
    }

    pub(crate) fn set_caller(&mut self, caller: Option<Caller>) {
        (self.caller, self.restriction) = (caller, None);
        self.update();
    }

    /// Applies changes of the user's permissions. A user whose password or token is no longer valid
    /// must authenticate again. Returns whether the rights may have changed.
    pub(crate) fn refresh(&mut self) -> bool {
        let has_changed = self.caller.as_mut().is_some_and(Caller::refresh);
        if has_changed {
            self.caller.take_if(|caller| !caller.is_valid());
            self.update();
        }
        has_changed
    }

    /// Waits until there may be something to [refresh](Self::refresh).
    pub(crate) async fn changed(&mut self) {
        match &mut self.caller {
            Some(caller) => caller.changed().await,
            None => std::future::pending().await,
        }
    }

    pub(crate) fn is_unlimited(&self) -> bool {
        self.is_unlimited
    }

    /// The permissions for [`check_in_script`], if they are limited.
    pub(crate) fn rights(&self) -> Option<Vec<u8>> {
        let caller =
            self.caller.as_ref().filter(|caller| !self.is_unlimited && caller.is_restricted())?;
        let mut permissions = caller.permissions();
        permissions
            .retain(|permission| permission.service == self.service || permission.service == "*");
        Some(synod_codec::to_vec(&permissions))
    }

    /// Whether the client has logged in, or needs no login.
    pub(crate) fn is_authenticated(&self) -> bool {
        self.caller.is_some() || self.discovery == Some(Discovery::ForAnyone)
    }

    /// Whether the client has been identified, by a login or without one.
    pub(crate) fn has_caller(&self) -> bool {
        self.caller.is_some()
    }

    /// Checks the right to change a leader. A denial is logged, and returned as an error reply.
    pub(crate) fn check_cluster_admin(&self) -> Result<(), ErrorMessage> {
        let caller = self.caller.as_ref().ok_or("NOAUTH Authentication required.")?;

        // Without users, a failover is part of the service, as it is behind the password of a sentinel.
        let service = if caller.name().is_some() { CLUSTER } else { self.service };
        caller
            .may(Kind::Admin.on(service, Names::All))
            .map_err(|denial| message!("NOPERM {denial}"))
    }

    /// Whether the connection may send the commands that nodes use among themselves.
    pub(crate) fn is_trusted_as_node(&self) -> bool {
        self.caller.as_ref().is_some_and(Caller::is_trusted_as_node)
    }

    /// The user's name, as Redis shows it.
    pub(crate) fn user(&self) -> &str {
        self.caller.as_ref().and_then(Caller::name).unwrap_or("default")
    }

    /// Whether the connection may run a command.
    #[inline]
    pub(crate) fn allows(&self, command: &Command, args: &[&[u8]]) -> bool {
        self.is_unlimited || self.missing(command, args).is_none()
    }

    /// Like [`allows`](Self::allows). A denial is logged, and returned as an error reply.
    pub(crate) fn check(&self, command: &Command, args: &[&[u8]]) -> Result<(), ErrorMessage> {
        let Some(need) = (!self.is_unlimited).then(|| self.missing(command, args)).flatten() else {
            return Ok(());
        };
        let Some(caller) = &self.caller else {
            bail!("NOAUTH Authentication required.");
        };
        let denial = caller.may(need).err();
        let denial = denial.unwrap_or_else(|| caller.deny(format!("the user lacks {need}")));
        Err(message!("NOPERM {denial}"))
    }

    /// The command that limits another connection to this one's rights, if they are limited.
    pub(crate) fn restriction(&self) -> Option<Vec<Vec<u8>>> {
        let caller = self.caller.as_ref().filter(|caller| caller.is_restricted())?;
        caller.name()?;
        let mut command = vec![b"CLIENT".to_vec(), b"RESTRICT".to_vec(), b"TO".to_vec()];
        for Permission { service, prefix, kind } in caller.permissions() {
            if service == self.service || service == "*" {
                command.extend([kind.name().into(), prefix.into_bytes()]);
            }
        }
        Some(command)
    }

    /// Runs `CLIENT RESTRICT [TO kind prefix ...]`, which replaces the previous restriction.
    /// Returns `None` if `options` are malformed.
    pub(crate) fn restrict(&mut self, options: &[&[u8]]) -> Option<()> {
        let permission = |pair: &[&[u8]]| {
            let [kind, prefix] = pair else { return None };
            let kind = str::from_utf8(kind).ok()?.parse().ok()?;
            let prefix = str::from_utf8(prefix).ok()?.into();
            Some(Permission { service: self.service.into(), prefix, kind })
        };
        self.restriction = match options {
            [] => None,
            [b"TO", pairs @ ..] => Some(pairs.chunks(2).map(permission).collect::<Option<_>>()?),
            _ => return None,
        };
        self.update();
        Some(())
    }

    /// The memory of the restriction.
    pub(crate) fn bytes(&self) -> usize {
        let size = |permission: &Permission| 2 * size_of::<Permission>() + permission.prefix.len();
        self.restriction.iter().flatten().map(size).sum()
    }

    fn update(&mut self) {
        self.is_unlimited = self.has(Kind::Admin.on(self.service, Names::All));
    }

    fn has(&self, need: Need<'_>) -> bool {
        let covers = |permissions: &Vec<Permission>| {
            permissions.iter().any(|permission| permission.covers(need))
        };
        self.caller.as_ref().is_some_and(|caller| caller.has(need))
            && self.restriction.as_ref().is_none_or(covers)
    }

    /// The first permission that the command needs and the connection lacks.
    fn missing<'a>(&self, command: &Command, args: &[&'a [u8]]) -> Option<Need<'a>> {
        // Sentinel's channels are not those of the service's users.
        if self.discovery.is_some()
            && self.is_authenticated()
            && matches!(command.id, Id::Subscribe | Id::Psubscribe)
        {
            return None;
        }
        missing(self.service, |need| self.has(need), command, args)
    }
}

/// Checks a script's command on the leader of the durable mode, which has only the client's
/// [rights](Access::rights).
pub(crate) fn check_in_script(
    rights: &[u8],
    command: &Command,
    args: &[&[u8]],
) -> Result<(), ErrorMessage> {
    let permissions: Vec<Permission> = synod_codec::decode(rights).unwrap_or_default();
    let has = |need: Need<'_>| permissions.iter().any(|permission| permission.covers(need));
    missing(crate::durable::NAME, has, command, args)
        .map_or(Ok(()), |need| Err(message!("NOPERM the user lacks {need}")))
}

fn missing<'a>(
    service: &'static str,
    has: impl Fn(Need<'_>) -> bool,
    command: &Command,
    args: &[&'a [u8]],
) -> Option<Need<'a>> {
    let lacks = |kind: Kind, names| Some(kind.on(service, names)).filter(|need| !has(*need));
    let is = |word: &str| args.get(1).is_some_and(|arg| is_word(arg, word));
    match command.id {
        Id::Keys => lacks(Kind::Read, literal_prefix(args.get(1).copied())),
        Id::Scan => {
            let mut options = args.get(2..).unwrap_or_default().chunks_exact(2);
            let pattern = options.rfind(|pair| is_word(pair[0], "match")).map(|pair| pair[1]);
            lacks(Kind::Read, literal_prefix(pattern))
        }
        Id::Dbsize => lacks(Kind::Read, Names::Any),
        Id::Randomkey => lacks(Kind::Read, Names::All),
        Id::Flushall | Id::Flushdb | Id::Swapdb => lacks(Kind::Write, Names::All),
        Id::Cluster if is("getkeysinslot") => lacks(Kind::Read, Names::All),
        Id::Config if !is("get") => lacks(Kind::Admin, Names::All),
        Id::Client if is("list") || is("kill") || is("unblock") => lacks(Kind::Admin, Names::All),
        Id::Monitor | Id::Slowlog => lacks(Kind::Admin, Names::All),
        Id::Script if is("flush") => lacks(Kind::Admin, Names::All),
        // Each command that a script calls is checked then.
        _ if command.is_eval() || command.id == Id::Script => {
            lacks(Kind::Read, Names::Any).and(lacks(Kind::Write, Names::Any))
        }

        // Channels count as keys.
        Id::Publish | Id::Spublish => lacks(Kind::Write, Names::One(args.get(1)?)),
        Id::Subscribe | Id::Ssubscribe => {
            args[1..].iter().find_map(|name| lacks(Kind::Read, Names::One(name)))
        }
        Id::Psubscribe => {
            args[1..].iter().find_map(|pattern| lacks(Kind::Read, literal_prefix(Some(pattern))))
        }
        Id::Pubsub if is("numsub") || is("shardnumsub") => {
            args[2..].iter().find_map(|name| lacks(Kind::Read, Names::One(name)))
        }
        Id::Pubsub => lacks(Kind::Read, literal_prefix(args.get(2).copied())),

        _ => {
            let reads = !command.is_write() || reveals_value(command, args);
            let unnamed = command.reads_unnamed_keys(args).then(|| lacks(Kind::Read, Names::All));
            unnamed.flatten().or_else(|| {
                command.key_positions(args).find_map(|position| {
                    let key = Names::One(args[position]);
                    let write = command.is_write().then(|| lacks(Kind::Write, key)).flatten();
                    write.or_else(|| reads.then(|| lacks(Kind::Read, key)).flatten())
                })
            })
        }
    }
}

/// Whether an argument is this keyword, in any case.
pub(crate) fn is_word(argument: &[u8], word: &str) -> bool {
    argument.eq_ignore_ascii_case(word.as_bytes())
}

/// Whether a write also returns a stored value, or moves it to another key.
pub(crate) fn reveals_value(command: &Command, args: &[&[u8]]) -> bool {
    let has = |word| args.iter().skip(2).any(|option| is_word(option, word));
    match command.id {
        Id::Set => args.iter().skip(3).any(|option| is_word(option, "get")),
        Id::Zadd => has("incr"),
        // A command that is not listed needs both rights, which is the safe side for a new one.
        Id::Setnx | Id::Setex | Id::Psetex | Id::Mset | Id::Msetnx | Id::Append | Id::Setrange => {
            false
        }
        Id::Del | Id::Unlink | Id::Restore | Id::Persist | Id::Pfadd => false,
        Id::Expire | Id::Pexpire | Id::Expireat | Id::Pexpireat => false,
        Id::Hset | Id::Hmset | Id::Hsetnx | Id::Hdel | Id::Sadd | Id::Srem | Id::Zrem => false,
        Id::Lpush
        | Id::Rpush
        | Id::Lpushx
        | Id::Rpushx
        | Id::Ltrim
        | Id::Lset
        | Id::Linsert
        | Id::Lrem => false,
        Id::Zremrangebyrank | Id::Zremrangebyscore | Id::Zremrangebylex => false,
        Id::Xadd | Id::Xdel | Id::Xtrim | Id::Xsetid | Id::Xgroup | Id::Xack => false,
        _ => true,
    }
}

/// The keys that a glob pattern can match: those that start with its literal beginning.
fn literal_prefix(pattern: Option<&[u8]>) -> Names<'_> {
    let pattern = pattern.unwrap_or_default();
    let length = pattern.iter().take_while(|byte| !b"*?[\\".contains(byte)).count();
    Names::One(&pattern[..length])
}
