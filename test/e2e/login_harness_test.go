package e2e

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/pquerna/otp/totp"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/stack"
	"github.com/queengate/queengate/wire"
)

const (
	otherPassword = "quince lantern 73 harbor"
	trustLoopback = "QUEENGATE_GATEWAY_TRUSTED_PROXIES=127.0.0.1"
	listQueues    = "GET /api/v1/resources/queues"
)

// startLogins starts a system for a test that fails logins, which would throttle the other tests of a shared one.
func startLogins(t *testing.T, addr string, env ...string) adminClient {
	t.Helper()
	s := start(t, stack.Options{Args: []string{"--http", addr}, Env: append(env, trustLoopback)})
	return s.asOperator(t)
}

// secondGateway starts another gateway and returns the option that sends a request to it.
func (a adminClient) secondGateway() callOption {
	g := a.stack.NewGateway(a.t)
	stack.StartServers(a.t, g)
	return func(r *http.Request) { r.URL.Host = g.Addr }
}

func (a adminClient) operatorSession() adminClient {
	return a.loggedIn(a.proc.Credentials.AdminEmail, a.proc.Credentials.AdminPassword)
}

func (a adminClient) tryLogin(status int, email, password string) adminReply {
	a.t.Helper()
	return a.anonymous().want(status, "POST /auth/login", m{"email": email, "password": password})
}

// bearer exchanges the session for a token that acts on a cluster.
func (a adminClient) bearer(cluster string) adminClient {
	a.t.Helper()
	return a.anonymous().with(key(a.get("/auth/session-token").text("token")), header(wire.HeaderActCluster, cluster))
}

func (a adminClient) awaitStatus(status int, request string) {
	a.t.Helper()
	testkit.Eventually(a.t, 30*time.Second, fmt.Sprint(status, " from ", request), func() bool { return a.do(request, nil).status == status })
}

// invite returns the token of a new invitation to the admin's cluster.
func (a adminClient) invite(email string) string {
	a.t.Helper()
	return a.want(201, "POST /api/console/invites", m{"email": email, "role": "viewer"}).linkToken()
}

// register invites an address to the admin's cluster, accepts the shown link with memberPassword and logs in.
func (a adminClient) register(email string) adminClient {
	a.t.Helper()
	a.anonymous().want(200, "POST /auth/invite", m{"token": a.invite(email), "password": memberPassword})
	return a.loggedIn(email, memberPassword)
}

func (r adminReply) linkToken() string {
	r.t.Helper()
	body := decode[struct {
		URL  string
		Link wire.Link
	}](r.t, r.body)
	_, token, found := strings.Cut(body.URL+body.Link.URL, "#")
	if !found {
		r.t.Fatalf("no link in %s", r.body)
	}
	return token
}

// useLink sets otherPassword with a link of the kind "invite" or "reset".
func (a adminClient) useLink(status int, kind, token string) adminReply {
	a.t.Helper()
	return a.anonymous().want(status, "POST /auth/"+kind, m{"token": token, "password": otherPassword})
}

// enableTOTP enrolls a member and returns a source of codes. Each call makes the current code unused again.
func (a adminClient) enableTOTP() func() string {
	a.t.Helper()
	secret := a.want(200, "POST /auth/totp/setup", m{"password": memberPassword}).text("secret")
	user := a.get("/auth/me").text("user_id")
	code := func() string {
		a.exec(a.t, "UPDATE queengate.users SET totp_step = 0 WHERE id = $1", user)
		code, err := totp.GenerateCode(secret, time.Now())
		if err != nil {
			a.t.Fatal(err)
		}
		return code
	}
	a.want(200, "POST /auth/totp/enable", m{"code": code()})
	return code
}

// wantRace sends one request per wanted status at once, and compares the statuses in ascending order.
func wantRace(t *testing.T, want []int, send func(i int) adminReply) {
	t.Helper()
	got := make([]int, len(want))
	var wg sync.WaitGroup
	for i := range got {
		wg.Go(func() { got[i] = send(i).status })
	}
	wg.Wait()
	if slices.Sort(got); !slices.Equal(got, want) {
		t.Fatalf("concurrent requests: got %v, want %v", got, want)
	}
}
