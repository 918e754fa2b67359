-- The gateways that are running, and the Redis that each uses.
-- Why: gateways with a wrong, missing or different Redis cannot count each other there. Locks: none on existing tables.
-- Back out: drop the table, announce_gateway and retire_gateway. Gateways of the previous release do not use it.
-- +goose Up

CREATE TABLE queengate.running_gateways (
    gateway    text PRIMARY KEY CHECK (length(gateway) <= 64), -- new at each start
    redis      text NOT NULL CHECK (length(redis) <= 64),      -- 'none', 'unavailable', or a random number kept in that Redis
    started_at timestamptz NOT NULL DEFAULT now(),
    seen_at    timestamptz NOT NULL DEFAULT now()              -- renewed every second
);
REVOKE ALL ON queengate.running_gateways FROM PUBLIC;
