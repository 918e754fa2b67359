-- Issuers' rules that confine a token to one partition: docs/design/gateway.md.
-- Locks: none on tables. Back out: nothing; gateways of 0.11.0 drop such a rule, and their admin API shows it without any right.
-- +goose Up

-- The rights of such a rule are in its member "confined", which is a restricted grant with partition_claim and perhaps group.
-- +goose StatementBegin
CREATE FUNCTION queengate.valid_confined_rule(p_rule jsonb) RETURNS boolean
LANGUAGE sql IMMUTABLE PARALLEL SAFE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT CASE WHEN jsonb_typeof(g) <> 'object' OR p_rule ? 'restricted' THEN false ELSE
        queengate.valid_extended_rule(p_rule - 'confined' || jsonb_build_object('restricted', g - ARRAY['partition_claim', 'group']))
        AND queengate.valid_claim_condition(jsonb_build_object('claim', g -> 'partition_claim', 'value', 'any'))
        AND g - ARRAY['partition_claim', 'group', 'only'] <@ '{"scopes": ["produce", "consume"], "roles": ["producer", "consumer"]}'
        AND coalesce(jsonb_typeof(g -> 'group') = 'string' AND octet_length(g ->> 'group') BETWEEN 1 AND 512, true)
    END
    FROM (SELECT p_rule -> 'confined') AS r (g)
$$;
-- +goose StatementEnd

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION queengate.valid_claim_rule(p_rule jsonb) RETURNS boolean
LANGUAGE sql IMMUTABLE PARALLEL SAFE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT CASE WHEN p_rule -> 'extended' IS NULL THEN queengate.valid_plain_rule(p_rule)
        WHEN p_rule - 'extended' <> '{}' THEN false
        WHEN p_rule #> '{extended,confined}' IS NULL THEN queengate.valid_extended_rule(p_rule -> 'extended')
        ELSE queengate.valid_confined_rule(p_rule -> 'extended')
    END
$$;
-- +goose StatementEnd

REVOKE ALL ON FUNCTION queengate.valid_confined_rule(jsonb) FROM PUBLIC;
