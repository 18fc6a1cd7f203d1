//! The declaration of `synod redis`, `synod cache` and `synod up --safe`.

use clap::Subcommand;
use synod_cli::exit::{Exit, Result};
use synod_cli::{LogFormat, block_on};
use synod_service::commands::{Commands, Effect, Heading, Run, UpFlag};

use crate::{CacheArgs, RedisArgs};

pub static REDIS_COMMANDS: Commands = Commands::of::<Redis>(&[Heading::Use.at(28, "redis")]);

pub static CACHE_COMMANDS: Commands = Commands {
    up_flags: &[UpFlag {
        name: "safe",
        help: "Put the cache into safe mode: a failover loses no acknowledged write, and no key is evicted",
        effect: Effect::ModeOf("cache"),
    }],
    ..Commands::of::<Cache>(&[Heading::Use.at(30, "cache")])
};

#[derive(Subcommand, Debug)]
enum Redis {
    /// Read and write durable Redis, and move its keys in and out; `synod up redis` starts it
    Redis(RedisArgs),
}

#[derive(Subcommand, Debug)]
enum Cache {
    /// Read and write the sharded cache, and show its shards; `synod up cache` starts it
    Cache(CacheArgs),
}

impl Run for Redis {
    fn run(self: Box<Self>, _: LogFormat) -> Result<Exit> {
        let Self::Redis(args) = *self;
        block_on(args.run())
    }
}

impl Run for Cache {
    fn run(self: Box<Self>, _: LogFormat) -> Result<Exit> {
        let Self::Cache(args) = *self;
        block_on(args.run())
    }
}
