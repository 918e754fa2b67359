-- A second factor for all operators, sessions that began with a recovery code, and webhooks that a 410 has disabled.
-- Locks: ACCESS EXCLUSIVE on sessions, webhooks and a view, for milliseconds.
-- Back out: set require_operator_totp to false, because older gateways enforce it but cannot change it.
-- +goose Up
CREATE TABLE queengate.service_settings (
    only_row              boolean PRIMARY KEY DEFAULT true CHECK (only_row),
    require_operator_totp boolean NOT NULL
);
REVOKE ALL ON queengate.service_settings FROM PUBLIC;

-- Operators follow the service's setting and not their tenant's, so that no tenant can block them.
CREATE OR REPLACE VIEW queengate.users_missing_totp AS
    SELECT u.id, u.tenant_id FROM queengate.users u LEFT JOIN queengate.tenants t ON t.id = u.tenant_id
    WHERE NOT u.totp_enabled AND CASE WHEN u.is_operator THEN (SELECT require_operator_totp FROM queengate.service_settings) ELSE t.require_totp END;

ALTER TABLE queengate.sessions ADD COLUMN recovery_login boolean NOT NULL DEFAULT false; -- reset when the codes are replaced

ALTER TABLE queengate.webhooks ADD COLUMN gone boolean NOT NULL DEFAULT false; -- disabled by a 410, and not enabled since
