//! The services that can be simulated, each with the page or source that documents its replies.

use super::description::Commands::{AllBut, These};
use super::description::Service;
use super::replica_list::ReplicaList;
use crate::harness::fake::refusal::Refusal::{Close, Error};

/// Services that are offered as Redis and cannot be run on a test machine.
pub static SERVICES: &[Service] = &[
    Service {
        name: "Amazon ElastiCache",
        source: "https://docs.aws.amazon.com/AmazonElastiCache/latest/dg/ClientConfig.RestrictedCommands.html",
        refuses: &[(These(ADMINISTRATION), Error(UNKNOWN))],
        ..Service::REDIS
    },
    Service {
        name: "Amazon ElastiCache Serverless",
        source: "https://docs.aws.amazon.com/AmazonElastiCache/latest/dg/SupportedCommands.html",
        refuses: &[
            (These(ADMINISTRATION), Error(UNKNOWN)),
            (
                These(&["WAIT", "CLIENT ID", "CLIENT TRACKING"]),
                Error(UNKNOWN),
            ),
        ],
        // Its fields are not documented. A replica that is always listed, without `WAIT`, is the worst case.
        replicas: ReplicaList::Constant,
        ..Service::REDIS
    },
    Service {
        name: "Amazon MemoryDB",
        source: "https://docs.aws.amazon.com/memorydb/latest/devguide/restrictedcommands.html",
        refuses: &[(These(ADMINISTRATION), Error(UNKNOWN))],
        ..Service::REDIS
    },
    Service {
        name: "Azure Cache for Redis",
        source: "https://github.com/MicrosoftDocs/azure-docs/blob/025827cc44531576b3e882d84d8d2b65e3a6d39a/articles/azure-cache-for-redis/cache-configure.md",
        refuses: &[(These(ADMINISTRATION), Error("ERR unknown command"))],
        replicas: ReplicaList::RoleOnly,
        ..Service::REDIS
    },
    Service {
        name: "Redis Software, Redis Cloud, Azure Managed Redis",
        source: "https://redis.io/docs/latest/operate/rs/references/compatibility/commands/",
        refuses: &[(
            These(&["DEBUG", "ROLE", "SELECT", "CLIENT PAUSE", "CLIENT NO-EVICT"]),
            Error(UNKNOWN),
        )],
        info: &["maxmemory", "maxmemory_human"],
        replicas: ReplicaList::Placeholder,
        proxy: true,
        ..Service::REDIS
    },
    Service {
        name: "Redis Software and Redis Cloud before 7.4",
        source: "https://github.com/redis/docs/blob/025c5387ea8d65308631b2fbcca8b05f588fe0b9/content/operate/rs/references/compatibility/commands/connection.md",
        refuses: &[(
            These(&["DEBUG", "ROLE", "SELECT", "CLIENT TRACKING"]),
            Error(UNKNOWN),
        )],
        info: &["maxmemory", "maxmemory_human"],
        replicas: ReplicaList::Placeholder,
        proxy: true,
        ..Service::REDIS
    },
    Service {
        name: "Google Memorystore for Redis",
        source: "https://docs.cloud.google.com/memorystore/docs/redis/supported-commands",
        refuses: &[(
            These(&["CONFIG", "DEBUG", "CLUSTER", "CLIENT SETINFO"]),
            Error(UNKNOWN),
        )],
        ..Service::REDIS
    },
    Service {
        name: "Google Memorystore for Redis, up to Redis 5",
        source: "https://docs.cloud.google.com/memorystore/docs/redis/supported-commands",
        refuses: &[(
            These(&["CONFIG", "DEBUG", "CLUSTER", "CLIENT", "HELLO"]),
            Error(UNKNOWN),
        )],
        ..Service::REDIS
    },
    Service {
        name: "Google Memorystore for Valkey",
        source: "https://docs.cloud.google.com/memorystore/docs/valkey/supported-commands",
        refuses: &[(
            These(&["CONFIG", "DEBUG", "ROLE", "CLIENT SETINFO", "DELIFEQ"]),
            Error("NOPERM User default has no permissions to run the '{}' command"),
        )],
        ..Service::REDIS
    },
    Service {
        name: "Upstash",
        source: "https://upstash.com/docs/redis/overall/compatibility",
        refuses: &[(
            These(&["CLIENT TRACKING", "ROLE", "DEBUG", "DELIFEQ"]),
            Error(
                "ERR Command is not available: '{}'. See https://upstash.com/docs/redis/overall/rediscompatibility for details",
            ),
        )],
        // The sections of `INFO` are documented, but not their fields. So every field that a lease needs is removed.
        info: &[
            "run_id",
            "uptime_in_seconds",
            "role",
            "aof_enabled",
            "maxmemory_policy",
        ],
        replicas: ReplicaList::NoSection,
        proxy: true,
        ..Service::REDIS
    },
    Service {
        name: "Alibaba Cloud Tair, proxy mode",
        source: "https://www.alibabacloud.com/help/doc-detail/185969.html",
        refuses: &[(
            These(&[
                "HELLO", "CLIENT", "CONFIG", "DEBUG", "ROLE", "DELIFEQ", "DELEX",
            ]),
            Error("ERR command '{}' not support for your account"),
        )],
        proxy: true,
        ..Service::REDIS
    },
    Service {
        name: "Tencent Cloud Redis",
        source: "https://tencentcloud.com/document/product/239/50393",
        refuses: &[
            (
                These(&["HELLO 3"]),
                Error("NOPROTO unsupported protocol version"),
            ),
            (
                These(&["CLIENT", "CONFIG", "DEBUG", "DELIFEQ", "DELEX"]),
                Error(UNKNOWN),
            ),
        ],
        proxy: true,
        ..Service::REDIS
    },
    Service {
        name: "Aiven for Valkey",
        source: "https://aiven.io/docs/products/valkey/reference/restricted-commands",
        refuses: &[(
            These(&["ACL", "CLUSTER", "COMMAND", "CONFIG", "DEBUG", "MONITOR"]),
            Error(UNKNOWN),
        )],
        ..Service::REDIS
    },
    Service {
        name: "Oracle OCI Cache",
        source: "https://docs.oracle.com/iaas/Content/ocicache/restrictedcommands.htm",
        refuses: &[(
            These(&["ACL", "CLUSTER", "CONFIG SET", "DEBUG", "MODULE"]),
            Error(UNKNOWN),
        )],
        ..Service::REDIS
    },
    Service {
        name: "Oracle OCI Cache, sharded",
        source: "https://docs.oracle.com/iaas/Content/ocicache/restrictedcommands.htm",
        refuses: &[
            (
                These(&["EVAL", "EVALSHA", "FCALL", "FUNCTION", "SCRIPT"]),
                Error(UNKNOWN),
            ),
            (These(COMPARING), Error(UNKNOWN)),
            (These(&["SET IFEQ"]), Error("ERR syntax error")),
        ],
        ..Service::REDIS
    },
    Service {
        name: "Dragonfly 1.40",
        source: "https://github.com/dragonflydb/dragonfly/blob/v1.40.1/src/server/server_family.cc",
        refuses: &[(These(&["DELIFEQ"]), Error("ERR unknown command `{}`"))],
        info: &["run_id", "aof_enabled"],
        replicas: ReplicaList::WithoutOffsets,
        ..Service::REDIS
    },
    Service {
        name: "KeyDB 6.3",
        source: "https://github.com/Snapchat/KeyDB/blob/v6.3.4/src/server.cpp",
        refuses: &[
            (These(COMPARING), Error(UNKNOWN)),
            (These(&["SET IFEQ"]), Error("ERR syntax error")),
        ],
        ..Service::REDIS
    },
    Service {
        name: "Garnet 2.1",
        source: "https://github.com/microsoft/garnet/blob/v2.1.4/libs/host/defaults.conf",
        refuses: &[
            (
                These(&["EVAL", "EVALSHA", "SCRIPT"]),
                Error("ERR This instance has Lua scripting support disabled"),
            ),
            (
                These(&["CLIENT TRACKING", "DELIFEQ", "DELEX"]),
                Error("ERR unknown command"),
            ),
            (These(&["SET IFEQ"]), Error("ERR syntax error")),
        ],
        info: &["aof_enabled"],
        ..Service::REDIS
    },
    Service {
        name: "Garnet 2.1 with --lua",
        source: "https://github.com/microsoft/garnet/blob/v2.1.4/website/docs/commands/api-compatibility.md",
        refuses: &[
            (
                These(&["CLIENT TRACKING", "DELIFEQ", "DELEX"]),
                Error("ERR unknown command"),
            ),
            (These(&["SET IFEQ"]), Error("ERR syntax error")),
        ],
        info: &["aof_enabled"],
        // `redis.status_reply` returns a plain string: see `LuaRunner.Loader.cs`.
        status_as_text: true,
        ..Service::REDIS
    },
    Service {
        name: "Envoy before 1.20",
        source: "https://github.com/envoyproxy/envoy/issues/17571",
        refuses: &[(AllBut(PROXIED), Error("unsupported command '{}'"))],
        proxy: true,
        ..Service::REDIS
    },
    Service {
        name: "redis-cluster-proxy",
        source: "https://github.com/RedisLabs/redis-cluster-proxy/issues/102",
        refuses: &[(AllBut(PROXIED), Error("ERR unsupported command `{}`"))],
        proxy: true,
        ..Service::REDIS
    },
    Service {
        name: "Predixy 7.0",
        source: "https://github.com/joyieldInc/predixy/blob/7.0.1/src/Command.cpp",
        refuses: &[(AllBut(PREDIXY), Error("ERR unknown command '{}'"))],
        info: &[
            "run_id",
            "uptime_in_seconds",
            "role",
            "aof_enabled",
            "maxmemory_policy",
        ],
        proxy: true,
        ..Service::REDIS
    },
    Service {
        name: "Twemproxy 0.4",
        source: "https://github.com/twitter/twemproxy/issues/600",
        refuses: &[(AllBut(PROXIED), Close)],
        proxy: true,
        ..Service::REDIS
    },
];

/// Commands for administrators, which most services refuse.
const ADMINISTRATION: &[&str] = &[
    "BGREWRITEAOF",
    "BGSAVE",
    "CONFIG",
    "DEBUG",
    "MIGRATE",
    "REPLICAOF",
    "SAVE",
    "SHUTDOWN",
    "SLAVEOF",
    "SYNC",
];

const COMPARING: &[&str] = &["DELIFEQ", "DELEX"];

/// Commands with a key, by which proxies choose a server: those for strings and scripts.
const PROXIED: &[&str] = &[
    "DEL", "EVAL", "EVALSHA", "EXISTS", "EXPIRE", "GET", "INCR", "MGET", "PEXPIRE", "PING",
    "PSETEX", "PTTL", "SET", "TTL",
];

/// The same for a proxy that also replies to `INFO`.
const PREDIXY: &[&str] = &[
    "DEL", "EVAL", "EVALSHA", "EXISTS", "EXPIRE", "GET", "INCR", "INFO", "MGET", "PEXPIRE", "PING",
    "PSETEX", "PTTL", "SET", "TTL",
];

/// The error of Redis, without the arguments that it repeats.
const UNKNOWN: &str = "ERR unknown command '{}'";
