package control

import (
	"net/http"

	"github.com/google/uuid"

	"github.com/queengate/queengate/controlplane/guessable"
	"github.com/queengate/queengate/controlplane/login"
	"github.com/queengate/queengate/internal/settings/parse"
	"github.com/queengate/queengate/wire"
)

func userRoutes() []route {
	const user = "/users/{user}"
	return []route{
		{method: "GET", admin: "/users", scope: scopeUsers, summary: "List users", query: paged("q", "tenant", "operator"), handler: noBody(listUsers)},
		{
			method: "POST", admin: "/users", scope: scopeUsers, summary: "Create a user", status: http.StatusCreated,
			prepare: prepareUser, handler: withBody(createUser),
		},
		{method: "GET", admin: user, scope: scopeUsers, summary: "Get a user", handler: noBody(getUser)},
		{method: "PATCH", admin: user, scope: scopeUsers, summary: "Change a user", handler: withBody(patchUser)},
		{method: "DELETE", admin: user, scope: scopeUsers, summary: "Delete a user", handler: userAction("SELECT queengate.delete_user($1)")},
		{method: "POST", admin: user + "/reset", scope: scopeUsers, summary: "Issue a password reset link", handler: noBody(resetUser)},
		{
			method: "POST", admin: user + "/mfa-reset", scope: scopeUsers, summary: "Turn off a user's TOTP and end their sessions",
			handler: userAction("SELECT queengate.disable_totp($1), queengate.end_sessions($1)"),
		},
		{method: "GET", admin: user + "/sessions", scope: scopeUsers, summary: "List a user's sessions", query: paged(), handler: noBody(listUserSessions)},
		{
			method: "POST", admin: user + "/sessions/revoke", scope: scopeUsers, summary: "Revoke all sessions and tokens of a user",
			handler: userAction("SELECT queengate.revoke_user_tokens(email), queengate.end_sessions(id) FROM queengate.account($1)"),
		},
	}
}

const selectUsers = `SELECT u.id, u.email, u.name, u.tenant_id, t.slug AS tenant_slug, u.is_operator, u.is_operator AS operator,
		u.password_hash IS NOT NULL AS has_local_password, u.totp_enabled, u.created_at, u.last_login_at,
		EXISTS (SELECT FROM queengate.identities WHERE user_id = u.id) OR queengate.sso_linked(u.id) AS sso_linked,
		ARRAY(SELECT json_build_object('cluster_id', c.id, 'cluster_slug', c.slug, 'role', g.role)
			FROM queengate.cluster_roles g JOIN queengate.clusters c ON c.id = g.cluster_id
			WHERE g.user_id = u.id ORDER BY c.slug, g.role) AS roles
	FROM queengate.users u LEFT JOIN queengate.tenants t ON t.id = u.tenant_id`

const searchPeople = "concat(email, ' ', name)"

func listUsers(c *call) (wire.List[wire.User], error) {
	l := listing{sql: selectUsers, key: "email", search: searchPeople, choices: map[string][]string{"operator": {"true", "false"}}}
	l.filterOwner(c, "tenant")
	return list[wire.User](c, l)
}

// findUser resolves an id or an email address.
func findUser(c *call, ref string) (wire.User, error) {
	return one[wire.User](c, "user", selectUsers+" WHERE u.id = $1 OR u.email = queengate.stored_email($2, $3)", asID(ref), ref, parse.OptionalEmail(ref))
}

// claimEmail returns the stored form of an address that may get a new account. Only an existing account can have one that
// the parser refuses. With reclaim, an account that a tenant admin may have registered without the owner is deleted first.
func claimEmail(c *call, field, text string, reclaim bool) (string, error) {
	user, err := findUser(c, text)
	if err == nil && reclaim {
		if _, err = c.act("SELECT queengate.reclaim_email($1)", user.Email); err == nil {
			user, err = findUser(c, text)
		}
	}
	if !isNotFound(err) {
		return user.Email, err
	}
	email, err := parse.Email(text)
	if err != nil {
		return "", badField(field, "%v", err)
	}
	return email, nil
}

func getUser(c *call) (wire.User, error) { return findUser(c, c.r.PathValue("user")) }

// userToChange is getUser for a write. Control over an operator's account would give a key every scope.
func userToChange(c *call) (wire.User, error) {
	user, err := getUser(c)
	if err == nil && user.IsOperator {
		err = c.require(scopeAll)
	}
	return user, err
}

// userAction returns a handler that runs a statement with the id of the path's user.
func userAction(sql string) handler {
	return noBody(func(c *call) (wire.OK, error) {
		user, err := userToChange(c)
		if err != nil {
			return wire.OK{}, err
		}
		return c.act(sql, user.ID)
	})
}

func prepareUser(c *call) (err error) {
	in := c.input.(wire.UserCreate)
	if in.IsOperator {
		err = c.require(scopeAll)
	} else if in.Tenant == "" {
		err = badField("tenant", "required unless is_operator is true")
	}
	if err == nil && in.Password != "" {
		c.prepared, err = c.api.opts.Login.HashPassword(c.ctx, in.Password)
	}
	return err
}

func createUser(c *call, in wire.UserCreate) (user wire.User, err error) {
	if in.Tenant != "" {
		if c.tenant, err = c.findTenant(in.Tenant); isNotFound(err) {
			err = badField("tenant", "no such tenant")
		}
	}
	if err == nil {
		in.Email, err = claimEmail(c, "email", in.Email, in.ReclaimEmail)
	}
	e, inTenant := edit{c, err}, c.tenant != uuid.Nil
	e.set(!inTenant, "email", "SELECT queengate.create_operator($1, $2, nullif($3, ''))", in.Email, c.prepared, in.Name)
	e.set(inTenant, "email", "SELECT queengate.create_user($1, $2, $3, nullif($4, ''))", c.tenant, in.Email, c.prepared, in.Name)
	e.set(inTenant && in.IsOperator, "is_operator", "SELECT queengate.set_operator($1, true)", in.Email)
	if e.err != nil {
		return user, e.err
	}
	if user, err = findUser(c, in.Email); err == nil && in.Password == "" {
		user.Link, err = issueReset(c, user.ID, login.InviteTTL)
	}
	user.Warning = passwordWarning(in.Password, in.Email, in.Name, in.Tenant)
	return user, err
}

// passwordWarning is empty unless a password is given and is easy to guess.
func passwordWarning(password string, names ...string) string {
	if problem := guessable.Problem(password, names...); password != "" && problem != "" {
		return "the password " + problem
	}
	return ""
}

func patchUser(c *call, in wire.UserPatch) (wire.User, error) {
	user, err := userToChange(c)
	if err == nil && differs(in.IsOperator, user.IsOperator) {
		err = c.require(scopeAll)
	}
	e := edit{c, err}
	e.set(in.Name != nil, "name", "SELECT queengate.update_user($1, $2, NULL)", user.ID, in.Name)
	e.set(in.IsOperator != nil, "is_operator", "SELECT queengate.update_user($1, NULL, $2)", user.ID, in.IsOperator)
	return edited(e, getUser)
}

func resetUser(c *call) (*wire.Link, error) {
	user, err := userToChange(c)
	if err != nil {
		return nil, err
	}
	return issueReset(c, user.ID, login.ResetTTL)
}

func listUserSessions(c *call) (wire.List[wire.Session], error) {
	user, err := getUser(c)
	if err != nil {
		return wire.List[wire.Session]{}, err
	}
	return list[wire.Session](c, listing{
		sql:  "SELECT id, method, address, user_agent, created_at, expires_at FROM queengate.open_sessions WHERE user_id = $1 AND method <> 'pending'",
		args: []any{user.ID}, key: "created_at, id", desc: true,
	})
}
