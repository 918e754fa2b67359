-- The tenants that an account has left, whose audit logs keep naming it.
-- Locks: ACCESS EXCLUSIVE on users, for milliseconds. Back out: nothing; the previous release ignores the column.
-- +goose Up
ALTER TABLE queengate.users ADD COLUMN former_tenants uuid[] NOT NULL DEFAULT '{}';
