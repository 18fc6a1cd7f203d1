//! The table of all commands. New rows go at the end.

use super::{Command, Flags, Kind};

macro_rules! commands {
    ($($id:ident $name:literal $kind:ident $group:literal $arity:literal, [$($flag:ident)*]
        ($first:literal, $last:literal, $step:literal);)+) => {
        #[non_exhaustive]
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        pub enum Id {
            $(#[doc = concat!("`", $name, "`")] $id,)+
        }

        pub static COMMANDS: &[Command] = &[$(Command {
            id: Id::$id,
            name: $name,
            kind: Kind::$kind,
            group: $group,
            arity: $arity,
            flags: Flags(0 $(| Flags::$flag.0)*),
            first_key: $first,
            last_key: $last,
            key_step: $step,
        },)+];
    };
}

commands! {
    Get "get" Data "string" 2, [READONLY FAST] (1, 1, 1);
    Set "set" Data "string" -3, [WRITE DENYOOM] (1, 1, 1);
    Setnx "setnx" Data "string" 3, [WRITE DENYOOM FAST] (1, 1, 1);
    Setex "setex" Data "string" 4, [WRITE DENYOOM] (1, 1, 1);
    Psetex "psetex" Data "string" 4, [WRITE DENYOOM] (1, 1, 1);
    Getex "getex" Data "string" -2, [WRITE FAST] (1, 1, 1);
    Getdel "getdel" Data "string" 2, [WRITE FAST] (1, 1, 1);
    Getset "getset" Data "string" 3, [WRITE DENYOOM FAST] (1, 1, 1);
    Mget "mget" Data "string" -2, [READONLY FAST] (1, -1, 1);
    Mset "mset" Data "string" -3, [WRITE DENYOOM] (1, -1, 2);
    Msetnx "msetnx" Data "string" -3, [WRITE DENYOOM] (1, -1, 2);
    Incr "incr" Data "string" 2, [WRITE DENYOOM FAST] (1, 1, 1);
    Decr "decr" Data "string" 2, [WRITE DENYOOM FAST] (1, 1, 1);
    Incrby "incrby" Data "string" 3, [WRITE DENYOOM FAST] (1, 1, 1);
    Decrby "decrby" Data "string" 3, [WRITE DENYOOM FAST] (1, 1, 1);
    Incrbyfloat "incrbyfloat" Data "string" 3, [WRITE DENYOOM FAST] (1, 1, 1);
    Append "append" Data "string" 3, [WRITE DENYOOM FAST] (1, 1, 1);
    Strlen "strlen" Data "string" 2, [READONLY FAST] (1, 1, 1);
    Getrange "getrange" Data "string" 4, [READONLY] (1, 1, 1);
    Setrange "setrange" Data "string" 4, [WRITE DENYOOM] (1, 1, 1);
    Del "del" Data "generic" -2, [WRITE] (1, -1, 1);
    Unlink "unlink" Data "generic" -2, [WRITE FAST] (1, -1, 1);
    Exists "exists" Data "generic" -2, [READONLY FAST] (1, -1, 1);
    Touch "touch" Data "generic" -2, [READONLY FAST] (1, -1, 1);
    Type "type" Data "generic" 2, [READONLY FAST] (1, 1, 1);
    Rename "rename" Data "generic" 3, [WRITE] (1, 2, 1);
    Renamenx "renamenx" Data "generic" 3, [WRITE FAST] (1, 2, 1);
    Expire "expire" Data "generic" -3, [WRITE FAST] (1, 1, 1);
    Pexpire "pexpire" Data "generic" -3, [WRITE FAST] (1, 1, 1);
    Expireat "expireat" Data "generic" -3, [WRITE FAST] (1, 1, 1);
    Pexpireat "pexpireat" Data "generic" -3, [WRITE FAST] (1, 1, 1);
    Persist "persist" Data "generic" 2, [WRITE FAST] (1, 1, 1);
    Ttl "ttl" Data "generic" 2, [READONLY FAST] (1, 1, 1);
    Pttl "pttl" Data "generic" 2, [READONLY FAST] (1, 1, 1);
    Expiretime "expiretime" Data "generic" 2, [READONLY FAST] (1, 1, 1);
    Pexpiretime "pexpiretime" Data "generic" 2, [READONLY FAST] (1, 1, 1);
    Scan "scan" Data "generic" -2, [READONLY] (0, 0, 0);
    Keys "keys" Data "generic" 2, [READONLY] (0, 0, 0);
    Hset "hset" Data "hash" -4, [WRITE DENYOOM FAST] (1, 1, 1);
    Hmset "hmset" Data "hash" -4, [WRITE DENYOOM FAST] (1, 1, 1);
    Hsetnx "hsetnx" Data "hash" 4, [WRITE DENYOOM FAST] (1, 1, 1);
    Hget "hget" Data "hash" 3, [READONLY FAST] (1, 1, 1);
    Hmget "hmget" Data "hash" -3, [READONLY FAST] (1, 1, 1);
    Hgetall "hgetall" Data "hash" 2, [READONLY] (1, 1, 1);
    Hdel "hdel" Data "hash" -3, [WRITE FAST] (1, 1, 1);
    Hexists "hexists" Data "hash" 3, [READONLY FAST] (1, 1, 1);
    Hlen "hlen" Data "hash" 2, [READONLY FAST] (1, 1, 1);
    Hkeys "hkeys" Data "hash" 2, [READONLY] (1, 1, 1);
    Hvals "hvals" Data "hash" 2, [READONLY] (1, 1, 1);
    Hincrby "hincrby" Data "hash" 4, [WRITE DENYOOM FAST] (1, 1, 1);
    Hscan "hscan" Data "hash" -3, [READONLY] (1, 1, 1);
    Lpush "lpush" Data "list" -3, [WRITE DENYOOM FAST] (1, 1, 1);
    Rpush "rpush" Data "list" -3, [WRITE DENYOOM FAST] (1, 1, 1);
    Lpop "lpop" Data "list" -2, [WRITE FAST] (1, 1, 1);
    Rpop "rpop" Data "list" -2, [WRITE FAST] (1, 1, 1);
    Lindex "lindex" Data "list" 3, [READONLY] (1, 1, 1);
    Lrange "lrange" Data "list" 4, [READONLY] (1, 1, 1);
    Ltrim "ltrim" Data "list" 4, [WRITE] (1, 1, 1);
    Llen "llen" Data "list" 2, [READONLY FAST] (1, 1, 1);
    Dbsize "dbsize" Data "server" 1, [READONLY FAST] (0, 0, 0);
    Flushdb "flushdb" Data "server" -1, [WRITE] (0, 0, 0);
    Flushall "flushall" Data "server" -1, [WRITE] (0, 0, 0);
    Memory "memory" Data "server" -2, [READONLY] (0, 0, 0);
    Time "time" Data "server" 1, [FAST] (0, 0, 0);
    Ping "ping" Data "connection" -1, [FAST] (0, 0, 0);
    Echo "echo" Data "connection" 2, [FAST] (0, 0, 0);
    Eval "eval" Script "scripting" -3, [NOSCRIPT MOVABLEKEYS] (0, 0, 0);
    Evalsha "evalsha" Script "scripting" -3, [NOSCRIPT MOVABLEKEYS] (0, 0, 0);
    Script "script" Script "scripting" -2, [NOSCRIPT] (0, 0, 0);
    Function "function" Script "scripting" -2, [NOSCRIPT] (0, 0, 0);
    Multi "multi" Server "transactions" 1, [NOSCRIPT FAST] (0, 0, 0);
    Exec "exec" Server "transactions" 1, [NOSCRIPT] (0, 0, 0);
    Discard "discard" Server "transactions" 1, [NOSCRIPT FAST] (0, 0, 0);
    Watch "watch" Server "transactions" -2, [NOSCRIPT FAST] (1, -1, 1);
    Unwatch "unwatch" Server "transactions" 1, [NOSCRIPT FAST] (0, 0, 0);
    Hello "hello" Server "connection" -1, [NOSCRIPT FAST NO_AUTH] (0, 0, 0);
    Auth "auth" Server "connection" -2, [NOSCRIPT FAST NO_AUTH] (0, 0, 0);
    Quit "quit" Server "connection" -1, [NOSCRIPT FAST NO_AUTH] (0, 0, 0);
    Select "select" Server "connection" 2, [FAST] (0, 0, 0);
    Client "client" Server "connection" -2, [NOSCRIPT] (0, 0, 0);
    Command "command" Server "server" -1, [NOSCRIPT] (0, 0, 0);
    Info "info" Server "server" -1, [] (0, 0, 0);
    Config "config" Server "server" -2, [NOSCRIPT] (0, 0, 0);
    Cluster "cluster" Server "cluster" -2, [NOSCRIPT] (0, 0, 0);
    Readonly "readonly" Server "cluster" 1, [NOSCRIPT FAST] (0, 0, 0);
    Readwrite "readwrite" Server "cluster" 1, [NOSCRIPT FAST] (0, 0, 0);
    Asking "asking" Server "cluster" 1, [NOSCRIPT FAST] (0, 0, 0);
    Wait "wait" Server "generic" 3, [NOSCRIPT] (0, 0, 0);
    Substr "substr" Data "string" 4, [READONLY] (1, 1, 1);
    Lcs "lcs" Data "string" -3, [READONLY] (1, 2, 1);
    Setbit "setbit" Data "bitmap" 4, [WRITE DENYOOM] (1, 1, 1);
    Getbit "getbit" Data "bitmap" 3, [READONLY FAST] (1, 1, 1);
    Bitcount "bitcount" Data "bitmap" -2, [READONLY] (1, 1, 1);
    Bitpos "bitpos" Data "bitmap" -3, [READONLY] (1, 1, 1);
    Bitop "bitop" Data "bitmap" -4, [WRITE DENYOOM] (2, -1, 1);
    Bitfield "bitfield" Data "bitmap" -2, [WRITE DENYOOM] (1, 1, 1);
    BitfieldRo "bitfield_ro" Data "bitmap" -2, [READONLY FAST] (1, 1, 1);
    Pfadd "pfadd" Data "hyperloglog" -2, [WRITE DENYOOM FAST] (1, 1, 1);
    Pfcount "pfcount" Data "hyperloglog" -2, [READONLY] (1, -1, 1);
    Pfmerge "pfmerge" Data "hyperloglog" -2, [WRITE DENYOOM] (1, -1, 1);
    Copy "copy" Data "generic" -3, [WRITE DENYOOM] (1, 2, 1);
    Move "move" Data "generic" 3, [WRITE FAST] (1, 1, 1);
    Randomkey "randomkey" Data "generic" 1, [READONLY] (0, 0, 0);
    Dump "dump" Data "generic" 2, [READONLY] (1, 1, 1);
    Restore "restore" Data "generic" -4, [WRITE DENYOOM] (1, 1, 1);
    Object "object" Data "generic" -2, [READONLY] (0, 0, 0);
    Sort "sort" Data "generic" -2, [WRITE DENYOOM MOVABLEKEYS] (1, 1, 1);
    SortRo "sort_ro" Data "generic" -2, [READONLY] (1, 1, 1);
    Hincrbyfloat "hincrbyfloat" Data "hash" 4, [WRITE DENYOOM FAST] (1, 1, 1);
    Hrandfield "hrandfield" Data "hash" -2, [READONLY] (1, 1, 1);
    Hstrlen "hstrlen" Data "hash" 3, [READONLY FAST] (1, 1, 1);
    Lpushx "lpushx" Data "list" -3, [WRITE DENYOOM FAST] (1, 1, 1);
    Rpushx "rpushx" Data "list" -3, [WRITE DENYOOM FAST] (1, 1, 1);
    Lset "lset" Data "list" 4, [WRITE DENYOOM] (1, 1, 1);
    Linsert "linsert" Data "list" 5, [WRITE DENYOOM] (1, 1, 1);
    Lrem "lrem" Data "list" 4, [WRITE] (1, 1, 1);
    Lpos "lpos" Data "list" -3, [READONLY] (1, 1, 1);
    Lmove "lmove" Data "list" 5, [WRITE] (1, 2, 1);
    Rpoplpush "rpoplpush" Data "list" 3, [WRITE] (1, 2, 1);
    Lmpop "lmpop" Data "list" -4, [WRITE MOVABLEKEYS] (0, 0, 0);
    Blpop "blpop" Data "list" -3, [WRITE BLOCKING] (1, -2, 1);
    Brpop "brpop" Data "list" -3, [WRITE BLOCKING] (1, -2, 1);
    Blmove "blmove" Data "list" 6, [WRITE BLOCKING] (1, 2, 1);
    Brpoplpush "brpoplpush" Data "list" 4, [WRITE BLOCKING] (1, 2, 1);
    Blmpop "blmpop" Data "list" -5, [WRITE BLOCKING MOVABLEKEYS] (0, 0, 0);
    Sadd "sadd" Data "set" -3, [WRITE DENYOOM FAST] (1, 1, 1);
    Srem "srem" Data "set" -3, [WRITE FAST] (1, 1, 1);
    Scard "scard" Data "set" 2, [READONLY FAST] (1, 1, 1);
    Sismember "sismember" Data "set" 3, [READONLY FAST] (1, 1, 1);
    Smismember "smismember" Data "set" -3, [READONLY FAST] (1, 1, 1);
    Smembers "smembers" Data "set" 2, [READONLY] (1, 1, 1);
    Spop "spop" Data "set" -2, [WRITE FAST] (1, 1, 1);
    Srandmember "srandmember" Data "set" -2, [READONLY] (1, 1, 1);
    Smove "smove" Data "set" 4, [WRITE FAST] (1, 2, 1);
    Sscan "sscan" Data "set" -3, [READONLY] (1, 1, 1);
    Sinter "sinter" Data "set" -2, [READONLY] (1, -1, 1);
    Sinterstore "sinterstore" Data "set" -3, [WRITE DENYOOM] (1, -1, 1);
    Sintercard "sintercard" Data "set" -3, [READONLY MOVABLEKEYS] (0, 0, 0);
    Sunion "sunion" Data "set" -2, [READONLY] (1, -1, 1);
    Sunionstore "sunionstore" Data "set" -3, [WRITE DENYOOM] (1, -1, 1);
    Sdiff "sdiff" Data "set" -2, [READONLY] (1, -1, 1);
    Sdiffstore "sdiffstore" Data "set" -3, [WRITE DENYOOM] (1, -1, 1);
    Zadd "zadd" Data "sorted-set" -4, [WRITE DENYOOM FAST] (1, 1, 1);
    Zincrby "zincrby" Data "sorted-set" 4, [WRITE DENYOOM FAST] (1, 1, 1);
    Zrem "zrem" Data "sorted-set" -3, [WRITE FAST] (1, 1, 1);
    Zcard "zcard" Data "sorted-set" 2, [READONLY FAST] (1, 1, 1);
    Zscore "zscore" Data "sorted-set" 3, [READONLY FAST] (1, 1, 1);
    Zmscore "zmscore" Data "sorted-set" -3, [READONLY FAST] (1, 1, 1);
    Zrank "zrank" Data "sorted-set" -3, [READONLY FAST] (1, 1, 1);
    Zrevrank "zrevrank" Data "sorted-set" -3, [READONLY FAST] (1, 1, 1);
    Zcount "zcount" Data "sorted-set" 4, [READONLY FAST] (1, 1, 1);
    Zlexcount "zlexcount" Data "sorted-set" 4, [READONLY FAST] (1, 1, 1);
    Zrange "zrange" Data "sorted-set" -4, [READONLY] (1, 1, 1);
    Zrangestore "zrangestore" Data "sorted-set" -5, [WRITE DENYOOM] (1, 2, 1);
    Zrevrange "zrevrange" Data "sorted-set" -4, [READONLY] (1, 1, 1);
    Zrangebyscore "zrangebyscore" Data "sorted-set" -4, [READONLY] (1, 1, 1);
    Zrevrangebyscore "zrevrangebyscore" Data "sorted-set" -4, [READONLY] (1, 1, 1);
    Zrangebylex "zrangebylex" Data "sorted-set" -4, [READONLY] (1, 1, 1);
    Zrevrangebylex "zrevrangebylex" Data "sorted-set" -4, [READONLY] (1, 1, 1);
    Zremrangebyrank "zremrangebyrank" Data "sorted-set" 4, [WRITE] (1, 1, 1);
    Zremrangebyscore "zremrangebyscore" Data "sorted-set" 4, [WRITE] (1, 1, 1);
    Zremrangebylex "zremrangebylex" Data "sorted-set" 4, [WRITE] (1, 1, 1);
    Zpopmin "zpopmin" Data "sorted-set" -2, [WRITE FAST] (1, 1, 1);
    Zpopmax "zpopmax" Data "sorted-set" -2, [WRITE FAST] (1, 1, 1);
    Zmpop "zmpop" Data "sorted-set" -4, [WRITE MOVABLEKEYS] (0, 0, 0);
    Bzpopmin "bzpopmin" Data "sorted-set" -3, [WRITE FAST BLOCKING] (1, -2, 1);
    Bzpopmax "bzpopmax" Data "sorted-set" -3, [WRITE FAST BLOCKING] (1, -2, 1);
    Bzmpop "bzmpop" Data "sorted-set" -5, [WRITE BLOCKING MOVABLEKEYS] (0, 0, 0);
    Zrandmember "zrandmember" Data "sorted-set" -2, [READONLY] (1, 1, 1);
    Zscan "zscan" Data "sorted-set" -3, [READONLY] (1, 1, 1);
    Zinter "zinter" Data "sorted-set" -3, [READONLY MOVABLEKEYS] (0, 0, 0);
    Zinterstore "zinterstore" Data "sorted-set" -4, [WRITE DENYOOM MOVABLEKEYS] (1, 1, 1);
    Zintercard "zintercard" Data "sorted-set" -3, [READONLY MOVABLEKEYS] (0, 0, 0);
    Zunion "zunion" Data "sorted-set" -3, [READONLY MOVABLEKEYS] (0, 0, 0);
    Zunionstore "zunionstore" Data "sorted-set" -4, [WRITE DENYOOM MOVABLEKEYS] (1, 1, 1);
    Zdiff "zdiff" Data "sorted-set" -3, [READONLY MOVABLEKEYS] (0, 0, 0);
    Zdiffstore "zdiffstore" Data "sorted-set" -4, [WRITE DENYOOM MOVABLEKEYS] (1, 1, 1);
    Xadd "xadd" Data "stream" -5, [WRITE DENYOOM FAST] (1, 1, 1);
    Xlen "xlen" Data "stream" 2, [READONLY FAST] (1, 1, 1);
    Xrange "xrange" Data "stream" -4, [READONLY] (1, 1, 1);
    Xrevrange "xrevrange" Data "stream" -4, [READONLY] (1, 1, 1);
    Xdel "xdel" Data "stream" -3, [WRITE FAST] (1, 1, 1);
    Xtrim "xtrim" Data "stream" -4, [WRITE] (1, 1, 1);
    Xsetid "xsetid" Data "stream" -3, [WRITE DENYOOM FAST] (1, 1, 1);
    Xread "xread" Data "stream" -4, [READONLY BLOCKING MOVABLEKEYS] (0, 0, 0);
    Xreadgroup "xreadgroup" Data "stream" -7, [WRITE BLOCKING MOVABLEKEYS] (0, 0, 0);
    Xgroup "xgroup" Data "stream" -2, [WRITE] (0, 0, 0);
    Xack "xack" Data "stream" -4, [WRITE FAST] (1, 1, 1);
    Xpending "xpending" Data "stream" -3, [READONLY] (1, 1, 1);
    Xclaim "xclaim" Data "stream" -6, [WRITE FAST] (1, 1, 1);
    Xautoclaim "xautoclaim" Data "stream" -6, [WRITE FAST] (1, 1, 1);
    Xinfo "xinfo" Data "stream" -2, [READONLY] (0, 0, 0);
    EvalRo "eval_ro" Script "scripting" -3, [NOSCRIPT MOVABLEKEYS] (0, 0, 0);
    EvalshaRo "evalsha_ro" Script "scripting" -3, [NOSCRIPT MOVABLEKEYS] (0, 0, 0);
    Subscribe "subscribe" Server "pubsub" -2, [NOSCRIPT] (0, 0, 0);
    Unsubscribe "unsubscribe" Server "pubsub" -1, [NOSCRIPT] (0, 0, 0);
    Psubscribe "psubscribe" Server "pubsub" -2, [NOSCRIPT] (0, 0, 0);
    Punsubscribe "punsubscribe" Server "pubsub" -1, [NOSCRIPT] (0, 0, 0);
    Ssubscribe "ssubscribe" Server "pubsub" -2, [NOSCRIPT] (0, 0, 0);
    Sunsubscribe "sunsubscribe" Server "pubsub" -1, [NOSCRIPT] (0, 0, 0);
    Publish "publish" Server "pubsub" 3, [FAST] (0, 0, 0);
    Spublish "spublish" Server "pubsub" 3, [FAST] (0, 0, 0);
    Pubsub "pubsub" Server "pubsub" -2, [NOSCRIPT] (0, 0, 0);
    Swapdb "swapdb" Server "server" 3, [WRITE FAST] (0, 0, 0);
    Monitor "monitor" Server "server" 1, [NOSCRIPT] (0, 0, 0);
    Slowlog "slowlog" Server "server" -2, [NOSCRIPT] (0, 0, 0);
    Role "role" Server "server" 1, [NOSCRIPT FAST] (0, 0, 0);
    Reset "reset" Server "connection" 1, [NOSCRIPT FAST NO_AUTH] (0, 0, 0);
    Latency "latency" Server "server" -2, [NOSCRIPT] (0, 0, 0);
}
