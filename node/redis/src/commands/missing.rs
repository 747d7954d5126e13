//! The commands of Redis 7.2 that Longshore does not have.

use crate::reply::Reply;

/// Tools and clients try these, and do without them.
const ADMINISTRATION: &str = "this part of Redis's administration";
/// What Longshore lacks, and its commands.
const MISSING: [(&str, &str); 10] = [
    (
        "lists",
        "blmove blmpop blpop brpop brpoplpush lindex linsert llen lmove lmpop lpop lpos lpush lpushx lrange \
         lrem lset ltrim rpop rpoplpush rpush rpushx",
    ),
    (
        "sorted sets",
        "bzmpop bzpopmax bzpopmin zadd zcard zcount zdiff zdiffstore zincrby zinter zintercard zinterstore \
         zlexcount zmpop zmscore zpopmax zpopmin zrandmember zrange zrangebylex zrangebyscore zrangestore \
         zrank zrem zremrangebylex zremrangebyrank zremrangebyscore zrevrange zrevrangebylex \
         zrevrangebyscore zrevrank zscan zscore zunion zunionstore",
    ),
    ("pub/sub", "psubscribe publish pubsub spublish ssubscribe subscribe sunsubscribe"),
    (
        "streams",
        "xack xadd xautoclaim xclaim xdel xgroup xinfo xlen xpending xrange xread xreadgroup xrevrange \
         xsetid xtrim",
    ),
    ("bitmaps", "bitcount bitfield bitfield_ro bitop bitpos getbit setbit"),
    (
        "geospatial indexes",
        "geoadd geodist geohash geopos georadius georadius_ro georadiusbymember georadiusbymember_ro \
         geosearch geosearchstore",
    ),
    ("HyperLogLog", "pfadd pfcount pfmerge"),
    ("functions", "fcall fcall_ro function"),
    ("this command", "dump lcs migrate restore sort sort_ro"),
    (
        ADMINISTRATION,
        "acl bgrewriteaof bgsave debug failover lastsave latency lolwut memory module monitor object psync \
         replicaof role save sentinel shutdown slaveof slowlog sync",
    ),
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Missing {
    /// In lower case.
    pub name: &'static str,
    feature: &'static str,
}

pub fn missing(name: &[u8]) -> Option<Missing> {
    MISSING.into_iter().find_map(|(feature, names)| {
        Some(Missing { name: names.split(' ').find(|it| name.eq_ignore_ascii_case(it.as_bytes()))?, feature })
    })
}

impl Missing {
    /// Whether an application that sends it cannot work.
    pub fn is_essential(self) -> bool {
        self.feature != ADMINISTRATION
    }

    /// Clients recognise its beginning.
    pub fn error(self) -> Reply {
        let (name, feature) = (self.name.to_uppercase(), self.feature);
        Reply::error(format!(
            "unknown command '{name}': Longshore does not have {feature}; use a Redis container for that (see docs/guides/redis.md)"
        ))
    }
}
