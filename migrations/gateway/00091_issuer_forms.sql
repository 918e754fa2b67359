-- More algorithms for issuers, an iss that is no URL, booleans in conditions, and the last failed fetch of an issuer's keys.
-- Locks: ACCESS EXCLUSIVE on issuers, which is read once, for milliseconds.
-- Back out: remove the rules with a boolean. Gateways of 0.11.0 drop such a rule, and their admin API cannot read its issuer.
-- +goose Up

-- Only discovery needs a URL. An issuer with inline keys has a jwks_url too: see issuers_jwks_check.
ALTER TABLE queengate.issuers
    DROP CONSTRAINT issuers_algorithms_check,
    ADD CONSTRAINT issuers_algorithms_check CHECK (cardinality(algorithms) > 0
        AND algorithms <@ '{RS256,RS384,RS512,PS256,PS384,PS512,ES256,ES384,ES512,EdDSA}'),
    DROP CONSTRAINT issuers_issuer_check,
    ADD CONSTRAINT issuers_issuer_check CHECK (length(issuer) <= 512 AND issuer ~ CASE
        WHEN jwks_url IS NULL THEN '^https?://[^/?#@[:space:][:cntrl:]]+(/[^?#[:space:][:cntrl:]]*)?$'
        ELSE '^[^[:space:][:cntrl:]]+( +[^[:space:][:cntrl:]]+)*$' END);

-- Only an extended rule has conditions, so a plain rule's value stays a string.
-- +goose StatementBegin
CREATE OR REPLACE FUNCTION queengate.valid_claim_condition(p_condition jsonb) RETURNS boolean
LANGUAGE sql IMMUTABLE PARALLEL SAFE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT CASE WHEN jsonb_typeof(p_condition) <> 'object' THEN false ELSE
        p_condition - ARRAY['claim', 'value', 'prefix'] = '{}'
        AND NOT p_condition ?& ARRAY['value', 'prefix']
        AND queengate.valid_plain_rule(jsonb_build_object('claim', p_condition -> 'claim', 'roles', '["viewer"]'::jsonb, 'value',
            CASE WHEN jsonb_typeof(p_condition -> 'value') = 'boolean' THEN '"any"'
                ELSE coalesce(p_condition -> 'value', p_condition -> 'prefix') END))
    END
$$;
-- +goose StatementEnd

-- A failure is over once issuer_keys has a later fetch.
CREATE TABLE queengate.issuer_failures (
    issuer_id uuid PRIMARY KEY REFERENCES queengate.issuers ON DELETE CASCADE,
    cause     text NOT NULL,
    failed_at timestamptz NOT NULL
);
REVOKE ALL ON queengate.issuer_failures FROM PUBLIC;
