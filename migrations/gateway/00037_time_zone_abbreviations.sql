-- Tenants in the zones CET, EET, MET and WET move to the cities that the IANA database links these names to.
-- Why: PostgreSQL reads the four names as fixed offsets and Go reads them with summer time, so summer usage near midnight
-- fell on the wrong day. Gateways compute the same months as before. Locks: the changed tenants' rows, briefly.
-- Back out: not needed; every release knows the new names.
-- +goose Up

UPDATE queengate.tenants t SET time_zone = z.city
FROM (VALUES ('CET', 'Europe/Brussels'), ('MET', 'Europe/Brussels'), ('EET', 'Europe/Athens'), ('WET', 'Europe/Lisbon')) AS z (name, city)
WHERE t.time_zone = z.name;
