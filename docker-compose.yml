# Three independent primaries for Redlock on one machine, for development.
#
#   docker compose up -d
#   REDLOCK_REDIS_ADDRS=127.0.0.1:6381,127.0.0.1:6382,127.0.0.1:6383 cargo xtask test
#   cargo xtask demo --node redis://127.0.0.1:6381 --node redis://127.0.0.1:6382 --node redis://127.0.0.1:6383
#
# In production the three belong on machines that fail independently: other hosts, other power, other disks.
# They need no replicas: while one of them is down, the other two are a majority.

x-redis: &redis
  image: redis:8.12
  restart: unless-stopped
  # By default, clients protect their leases against a restart and against eviction. These settings also cover most
  # cases in which that does not work: see "Restarts" and "Eviction" in docs/operations.md. They are for a
  # new server. One that already has data would start empty with them, and that page has the steps for it.
  #
  # --appendonly yes          A restarted server keeps its locks, also those that no holder sets again: the lock of a
  #                           ticket, or of a holder that is cut off.
  # --appendfsync always      Each write is on the disk before its reply. With `everysec`, a crash can lose the writes
  #                           of the last 2 s.
  # --save ""                 The AOF has all data, so snapshots are not needed.
  # --maxmemory-policy noeviction
  #                           The server never evicts a lock. Clients take no lease from a server that is evicting.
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
