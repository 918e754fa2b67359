-- The browser origins that may call a cluster.
-- Why: a web page on another origin needs the gateway to answer CORS preflights.
-- Locks: ACCESS EXCLUSIVE on clusters for milliseconds; a constant default rewrites nothing. Back out: drop the column.
-- +goose Up

ALTER TABLE queengate.clusters ADD COLUMN cors_origins text[] NOT NULL DEFAULT '{}';
