# Three independent primaries for Redlock on one machine, for development.
#
#   docker compose up -d
#   REDLOCK_REDIS_ADDRS=127.0.0.1:6381,127.0.0.1:6382,127.0.0.1:6383 cargo xtask test
#   cargo xtask demo --node redis://127.0.0.1:6381 --node redis://127.0.0.1:6382 --node redis://127.0.0.1:6383
#
# In production the three belong on machines that fail independently: other hosts, other power, other disks.
# They are primaries without replicas on purpose. Replication is asynchronous, so a replica that is promoted
# may never have heard of a lock that its primary had already granted.

x-redis: &redis
  image: redis:7.0
  restart: unless-stopped
  # Persistence decides what a restart does to the locks. These settings are for a new server: one that already has
  # data would start empty with them. docs/operations.md has the steps for that.
  #
  # --appendonly yes          every write goes to a log, so that a restarted node remembers its locks
  # --appendfsync always      and the log reaches the disk before the client gets its answer. With `everysec`
  #                           a power cut can forget the last seconds of locks, and a crash of the process
  #                           those that it held back while the disk was slow: clients then need a restart guard.
  # --save ""                 no snapshots beside the log; they would add nothing here.
  # --maxmemory-policy noeviction
  #                           a lock that the server evicts under memory pressure is a lock given to two.
  command: >-
    redis-server
    --appendonly yes
    --appendfsync always
    --save ""
    --maxmemory-policy noeviction
  healthcheck:
    test: ["CMD", "redis-cli", "ping"]
    interval: 2s
    timeout: 1s
    retries: 15

services:
  redis-a:
    <<: *redis
    ports: ["127.0.0.1:6381:6379"]
    volumes: ["redis-a:/data"]
  redis-b:
    <<: *redis
    ports: ["127.0.0.1:6382:6379"]
    volumes: ["redis-b:/data"]
  redis-c:
    <<: *redis
    ports: ["127.0.0.1:6383:6379"]
    volumes: ["redis-c:/data"]

volumes:
  redis-a:
  redis-b:
  redis-c:
