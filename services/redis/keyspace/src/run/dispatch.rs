//! The dispatch table of the commands on data, by Redis's groups.

use super::lifetimes::Unit;
use super::{Outcome, Run, integer};
use crate::command::Id;
use crate::effect::Op;
use crate::list::End;
use crate::number::Digits;
use crate::reply::Reply;

impl Run<'_> {
    /// Runs the command. The number of `args` agrees with its arity.
    pub(crate) fn dispatch(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        if self.command.is_write() {
            self.check_lengths(args)?;
        }
        match self.command.id {
            Id::Get => self.get(args, reply),
            Id::Set => self.set(args, reply),
            Id::Setnx => self.setnx(args, reply),
            Id::Setex => self.setex(args, Unit::Seconds, reply),
            Id::Psetex => self.setex(args, Unit::Milliseconds, reply),
            Id::Getex => self.getex(args, reply),
            Id::Getdel => self.getdel(args, reply),
            Id::Getset => self.set(&[args[0], args[1], args[2], b"get"], reply),
            Id::Mget => self.mget(args, reply),
            Id::Mset | Id::Msetnx => self.mset(args, reply),
            Id::Incr => self.increment(args[1], 1, reply),
            Id::Decr => self.increment(args[1], -1, reply),
            Id::Incrby => self.increment(args[1], integer(args[2])?, reply),
            Id::Decrby => {
                let step = integer(args[2])?.checked_neg().ok_or("ERR decrement would overflow")?;
                self.increment(args[1], step, reply)
            }
            Id::Incrbyfloat => self.incrbyfloat(args, reply),
            Id::Append => self.append(args, reply),
            Id::Strlen => self.strlen(args, reply),
            Id::Getrange | Id::Substr => self.getrange(args, reply),
            Id::Setrange => self.setrange(args, reply),
            Id::Lcs => self.lcs(args, reply),

            Id::Setbit => self.setbit(args, reply),
            Id::Getbit => self.getbit(args, reply),
            Id::Bitcount => self.bitcount(args, reply),
            Id::Bitpos => self.bitpos(args, reply),
            Id::Bitop => self.bitop(args, reply),
            Id::Bitfield | Id::BitfieldRo => self.bitfield(args, reply),

            Id::Pfadd => self.pfadd(args, reply),
            Id::Pfcount if args.len() == 2 => self.pfcount(args[1], reply),
            Id::Pfcount | Id::Pfmerge => self.pfmerge(args, reply),

            _ => self.on_any_type(args, reply),
        }
    }

    fn on_any_type(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        match self.command.id {
            Id::Del | Id::Unlink => self.del(args, reply),
            Id::Exists | Id::Touch => self.exists(args, reply),
            Id::Type => self.key_type(args, reply),
            Id::Rename | Id::Renamenx => self.rename(args, reply),
            Id::Copy => self.copy(args, reply),
            Id::Move => Err("ERR MOVE is not allowed in cluster mode".into()),
            Id::Flushdb | Id::Flushall => self.flush(args, reply),
            Id::Memory => self.memory(args, reply),
            Id::Object => self.object(args, reply),
            Id::Randomkey => self.randomkey(reply),
            Id::Scan => self.scan(args, reply),
            Id::Keys => self.keys(args, reply),
            Id::Dump => self.dump(args, reply),
            Id::Restore => self.restore(args, reply),
            Id::Sort | Id::SortRo => self.sort(args, reply),

            Id::Expire => self.expire(args, Unit::Seconds, reply),
            Id::Pexpire => self.expire(args, Unit::Milliseconds, reply),
            Id::Expireat => self.expire(args, Unit::UnixSeconds, reply),
            Id::Pexpireat => self.expire(args, Unit::UnixMilliseconds, reply),
            Id::Ttl => self.ttl(args, Unit::Seconds, reply),
            Id::Pttl => self.ttl(args, Unit::Milliseconds, reply),
            Id::Expiretime => self.ttl(args, Unit::UnixSeconds, reply),
            Id::Pexpiretime => self.ttl(args, Unit::UnixMilliseconds, reply),
            Id::Persist => self.persist(args, reply),

            _ => self.on_hashes_and_lists(args, reply),
        }
    }

    fn on_hashes_and_lists(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        match self.command.id {
            Id::Hset | Id::Hmset => self.hset(args, reply),
            Id::Hsetnx => self.hsetnx(args, reply),
            Id::Hget | Id::Hmget => self.hget(args, reply),
            Id::Hgetall | Id::Hkeys | Id::Hvals => self.hgetall(args, reply),
            Id::Hincrby => self.hincrby(args, reply),
            Id::Hincrbyfloat => self.hincrbyfloat(args, reply),
            Id::Hstrlen => self.hstrlen(args, reply),

            Id::Hdel | Id::Srem | Id::Zrem => self.remove_fields(args, reply),
            Id::Hexists | Id::Sismember | Id::Smismember => self.has_fields(args, reply),
            Id::Hlen | Id::Scard | Id::Zcard => self.cardinality(args, reply),
            Id::Hscan | Id::Sscan | Id::Zscan => self.scan_fields(args, reply),
            Id::Hrandfield | Id::Srandmember | Id::Zrandmember => self.random_fields(args, reply),

            Id::Lpush | Id::Lpushx => self.push(args, Op::PushFront, reply),
            Id::Rpush | Id::Rpushx => self.push(args, Op::PushBack, reply),
            Id::Lpop => self.pop(args, End::Front, reply),
            Id::Rpop => self.pop(args, End::Back, reply),
            Id::Lindex => self.lindex(args, reply),
            Id::Lrange => self.lrange(args, reply),
            Id::Ltrim => self.ltrim(args, reply),
            Id::Llen => self.llen(args, reply),
            Id::Lset => self.lset(args, reply),
            Id::Linsert => self.linsert(args, reply),
            Id::Lrem => self.lrem(args, reply),
            Id::Lpos => self.lpos(args, reply),

            Id::Lmove | Id::Rpoplpush | Id::Blmove | Id::Brpoplpush => self.lmove(args, reply),
            Id::Blpop | Id::Bzpopmin => self.pop_first(args, End::Front, reply),
            Id::Brpop | Id::Bzpopmax => self.pop_first(args, End::Back, reply),
            Id::Lmpop | Id::Blmpop | Id::Zmpop | Id::Bzmpop => self.pop_many(args, reply),

            _ => self.on_sets(args, reply),
        }
    }

    fn on_sets(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        match self.command.id {
            Id::Sadd => self.sadd(args, reply),
            Id::Spop => self.spop(args, reply),
            Id::Smove => self.smove(args, reply),
            Id::Smembers => self.smembers(args, reply),
            Id::Sinter | Id::Sunion | Id::Sdiff | Id::Sintercard => self.combine(args, reply),
            Id::Sinterstore | Id::Sunionstore | Id::Sdiffstore => self.combine(args, reply),
            Id::Zinter | Id::Zunion | Id::Zdiff | Id::Zintercard => self.combine(args, reply),
            Id::Zinterstore | Id::Zunionstore | Id::Zdiffstore => self.combine(args, reply),

            Id::Zadd => self.zadd(args, reply),
            Id::Zincrby => self.zadd(&[args[0], args[1], b"incr", args[2], args[3]], reply),
            Id::Zscore | Id::Zmscore => self.zscore(args, reply),
            Id::Zrank | Id::Zrevrank => self.zrank(args, reply),
            Id::Zpopmin => self.zpop(args, End::Front, reply),
            Id::Zpopmax => self.zpop(args, End::Back, reply),
            Id::Zcount | Id::Zlexcount => self.zcount(args, reply),
            Id::Zrange | Id::Zrevrange | Id::Zrangestore => self.zrange(args, reply),
            Id::Zrangebyscore | Id::Zrevrangebyscore => self.zrange(args, reply),
            Id::Zrangebylex | Id::Zrevrangebylex => self.zrange(args, reply),
            Id::Zremrangebyrank | Id::Zremrangebyscore | Id::Zremrangebylex => {
                self.zremrange(args, reply)
            }

            Id::Xadd => self.xadd(args, reply),
            Id::Xtrim => self.xtrim(args, reply),
            Id::Xlen => self.xlen(args, reply),
            Id::Xrange | Id::Xrevrange => self.xrange(args, reply),
            Id::Xdel => self.xdel(args, reply),
            Id::Xsetid => self.xsetid(args, reply),
            Id::Xread | Id::Xreadgroup => self.xread(args, reply),
            Id::Xgroup => self.xgroup(args, reply),
            Id::Xack => self.xack(args, reply),
            Id::Xpending => self.xpending(args, reply),
            Id::Xclaim => self.xclaim(args, reply),
            Id::Xautoclaim => self.xautoclaim(args, reply),
            Id::Xinfo => self.xinfo(args, reply),

            _ => self.without_keys(args, reply),
        }
    }

    fn without_keys(&self, args: &[&[u8]], reply: &mut Reply<'_>) -> Outcome {
        match (self.command.id, args) {
            (Id::Dbsize, _) => reply.integer(self.keyspace.len() as i64),
            (Id::Ping, [_]) => reply.simple("PONG"),
            (Id::Ping | Id::Echo, [_, message]) => reply.bulk(message),
            (Id::Ping, _) => return Err(self.wrong_arity()),
            (Id::Time, _) => {
                reply.array(2);
                for part in [self.now.unix_ms / 1000, self.now.unix_ms % 1000 * 1000] {
                    reply.bulk(Digits::new(part as i64).as_bytes());
                }
            }
            _ => return Err(format!("ERR '{}' is not allowed here", self.command.name).into()),
        }
        Ok(())
    }
}
