-- The hand-off to the operator's payment page: a priced plan starts only for a tenant that the billing system knows.
--
-- A gateway that has login.payment_url sets queengate.require_payment in each transaction that writes. A refusal has the
-- SQLSTATE QG402.

-- is_priced reports whether a price can charge anything.
CREATE OR REPLACE FUNCTION queengate.is_priced(p_price jsonb) RETURNS boolean
LANGUAGE sql IMMUTABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT (greatest((p_price ->> 'monthly_fee')::numeric, (p_price ->> 'per_million_messages')::numeric, (p_price ->> 'per_gib_month')::numeric) > 0) IS TRUE
$$;

-- needs_payment reports whether a tenant must visit the payment page, if there is one, before it can have a plan.
CREATE OR REPLACE FUNCTION queengate.needs_payment(p_tenant uuid, p_plan text) RETURNS boolean
LANGUAGE sql STABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT EXISTS (SELECT FROM queengate.tenants t, queengate.plan_offers o
        WHERE t.id = p_tenant AND t.external_id IS NULL AND o.plan_code = p_plan AND queengate.is_priced(o.price))
$$;

CREATE OR REPLACE FUNCTION queengate.check_payment(p_tenant uuid, p_plan text) RETURNS void
LANGUAGE plpgsql STABLE
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF current_setting('queengate.require_payment', true) = 'true' AND queengate.needs_payment(p_tenant, p_plan) THEN
        RAISE EXCEPTION 'this would start charging tenant % for plan %, but the tenant has no external ID; set one first',
            (SELECT slug FROM queengate.tenants WHERE id = p_tenant), p_plan USING ERRCODE = 'QG402';
    END IF;
END
$$;

-- check_first_price is check_payment for all tenants of a plan that was free.
CREATE OR REPLACE FUNCTION queengate.check_first_price(p_plan text) RETURNS void
LANGUAGE plpgsql STABLE
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF current_setting('queengate.require_payment', true) = 'true' THEN
        PERFORM queengate.check_payment(t.id, p_plan) FROM queengate.plan_history h JOIN queengate.tenants t ON t.id = h.tenant_id
        WHERE h.plan = p_plan AND h.until IS NULL AND t.external_id IS NULL;
    END IF;
END
$$;

-- Every charge needs a row of plan_history, so this trigger covers each other way to start one. Only a new price for a plan that
-- the cluster already pays for passes unchecked.
CREATE OR REPLACE FUNCTION queengate.check_new_charge() RETURNS trigger
LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    PERFORM queengate.check_payment(NEW.tenant_id, NEW.plan) WHERE NOT EXISTS (
        SELECT FROM (SELECT * FROM queengate.plan_history WHERE cluster_id = NEW.cluster_id ORDER BY since DESC, id DESC LIMIT 1) last
        WHERE last.plan = NEW.plan AND queengate.is_priced(last.price) AND last.until = NEW.since AND last.price <> NEW.price);
    RETURN NEW;
END
$$;
CREATE OR REPLACE TRIGGER check_payment BEFORE INSERT ON queengate.plan_history
    FOR EACH ROW WHEN (NEW.price IS NOT NULL AND NEW.price_change IS NULL) EXECUTE FUNCTION queengate.check_new_charge();
REVOKE ALL ON ALL ROUTINES IN SCHEMA queengate FROM PUBLIC;
