//go:build system

package e2e

import (
	"strings"
	"testing"
	"time"

	"github.com/pquerna/otp/totp"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/wire"
)

func TestLoginRecoveryCodes(t *testing.T) {
	t.Parallel()
	op := startLogins(t, testkit.FreeAddr(t))
	slug, _ := op.newTenant()
	email, member := op.newMember(slug, "viewer")
	_, other := op.newMember(slug, "viewer")
	codesOf := func(r adminReply) []string { return decode[wire.RecoveryCodes](t, r.body).Codes }
	enable := func(a adminClient) []string {
		code, err := totp.GenerateCode(a.want(200, "POST /auth/totp/setup", m{"password": memberPassword}).text("secret"), time.Now())
		if err != nil {
			t.Fatal(err)
		}
		return codesOf(a.want(200, "POST /auth/totp/enable", m{"code": code}))
	}
	send := func(password, code string) adminReply {
		return op.anonymous().do("POST /auth/login", m{"email": email, "password": password, "code": code})
	}
	const required, replace = `{"code":"totp_required"}`, "POST /auth/totp/recovery-codes"
	member.want(409, replace, m{"password": memberPassword})
	codes, foreign := enable(member), enable(other)
	member.get("/auth/me").has(`{"recovery_codes_left":10}`)

	send(otherPassword, codes[0]).has(`{"code":"unauthorized"}`) // and leaves the code unused
	send(memberPassword, foreign[0]).has(required)
	wantRace(t, []int{200, 401}, func(int) adminReply { return send(memberPassword, codes[0]) })
	send(memberPassword, strings.NewReplacer("-", " ", "o", "0").Replace(strings.ToLower(codes[1]))).has(`{"recovery_codes_left":8}`)
	op.get("/audit?limit=1&action=recovery_code_used").has(`{"items":[{"actor_name":%q,"meta":{"left":8}}]}`, email)
	op.get("/audit?limit=1&action=login").has(`{"items":[{"meta":{"second_factor":"recovery_code"}}]}`)
	op.get("/audit?limit=1&action=login_failed").has(`{"items":[{"meta":{"reason":"wrong_recovery_code"}}]}`)

	member.want(200, "POST /auth/totp/enable", m{"code": codes[2]}).has(`{"recovery_codes":[]}`) // needs no password
	member.want(400, replace, m{"password": otherPassword, "code": codes[3]}).has(`{"field":"password"}`)
	member.want(400, replace, m{"password": memberPassword, "code": codes[0]}).has(`{"field":"code"}`)
	fresh := codesOf(member.want(200, replace, m{"password": memberPassword, "code": codes[3]}))
	op.get("/audit?action=recovery_codes_created&actor=" + email).has(`{"items":[{"actor":"user"},{"actor":"user"}]}`)
	send(memberPassword, codes[4]).has(required)
	send(memberPassword, fresh[0]).has(`{"recovery_codes_left":9}`)

	var stored string
	if err := op.db.QueryRow(t.Context(), "SELECT string_agg(encode(hash, 'escape'), '') FROM queengate.recovery_codes").Scan(&stored); err != nil {
		t.Fatal(err)
	}
	if strings.Contains(stored, fresh[1]) || strings.Contains(stored, strings.ReplaceAll(fresh[1], "-", "")) {
		t.Error("a recovery code is stored in plain text")
	}

	op.exec(t, "UPDATE queengate.login_attempts SET failures = 30 WHERE key = queengate.attempt_key('login account', $1)", email)
	send(memberPassword, codes[5]).has(required)
	send(memberPassword, fresh[1]).has(`{"code":"rate_limited"}`)
	op.exec(t, "DELETE FROM queengate.login_attempts")

	member.want(200, "POST /auth/totp/disable", m{"password": memberPassword, "code": fresh[1]})
	member.get("/auth/me").has(`{"totp_enabled":false,"recovery_codes_left":0}`)
}

func TestLoginWithARecoveryCodeCanReplaceTheDevice(t *testing.T) {
	t.Parallel()
	op := startLogins(t, testkit.FreeAddr(t))
	slug, _ := op.newTenant()
	email, member := op.newMember(slug, "viewer")
	const disable, replace = "POST /auth/totp/disable", "POST /auth/totp/recovery-codes"
	const age = "UPDATE queengate.sessions SET created_at = now() - interval '6 minutes'"
	password, device := m{"password": memberPassword}, member.enableTOTP()
	logIn := func(code string) adminClient {
		r := op.anonymous().want(200, "POST /auth/login", m{"email": email, "password": memberPassword, "code": code})
		cookie, _, _ := strings.Cut(r.header.Get("Set-Cookie"), ";")
		return member.with(header("Cookie", cookie))
	}
	logIn(device()).want(400, disable, password)

	codes := decode[wire.RecoveryCodes](t, member.want(200, replace, m{"password": memberPassword, "code": device()}).body).Codes
	stale := logIn(codes[0])
	op.exec(t, age)
	stale.want(400, disable, password)
	fresh := logIn(codes[1])
	codes = decode[wire.RecoveryCodes](t, fresh.want(200, replace, password).body).Codes
	fresh.want(400, disable, password) // its code is of the earlier set

	var last adminClient
	for _, code := range codes {
		last = logIn(code)
	}
	op.exec(t, age)
	last.get("/auth/me").has(`{"recovery_login":true,"recovery_codes_left":0}`)
	stale.want(400, disable, password)
	last.want(400, disable, m{"password": otherPassword}).has(`{"field":"password"}`)
	last.want(200, disable, password)
	logIn(last.enableTOTP()())
}
