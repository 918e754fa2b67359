//go:build system && long

package conformance

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/apitest"
	"github.com/queengate/queengate/internal/testkit/sdkdriver"
)

// keycloak is a real server with the realm acme, and a certificate that only caFile vouches for.
type keycloak struct {
	url, caFile string
	http        *http.Client
	process     *exec.Cmd
}

func startKeycloak(t *testing.T) *keycloak {
	home, address := t.TempDir(), testkit.FreeAddr(t)
	k := &keycloak{url: "https://" + address, caFile: filepath.Join(home, "cert.pem")}
	project{dir: home}.run(t, "sh", "-ec", `cp -R "$0"/. .
		openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=keycloak -addext subjectAltName=IP:127.0.0.1 -keyout key.pem -out cert.pem`,
		testkit.Installed(t, "../../bin/keycloak"))
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(readText(t, k.caFile)))
	k.http = &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}, DisableKeepAlives: true}}

	_, port, _ := net.SplitHostPort(address)
	// Its SSSD module would look for the system's D-Bus socket.
	k.process = exec.CommandContext(t.Context(), "bin/kc.sh", "start-dev", "--http-host=127.0.0.1", "--http-port=0", "--https-port="+port,
		"--https-certificate-file="+k.caFile, "--https-certificate-key-file="+home+"/key.pem", "--spi-storage--sssd--enabled=false")
	k.process.Dir, k.process.Stdout, k.process.Stderr = home, t.Output(), t.Output()
	k.process.Env = append(os.Environ(), "DBUS_SYSTEM_BUS_ADDRESS=unix:path="+home+"/no-bus", "JAVA_OPTS_APPEND=-XX:TieredStopAtLevel=1",
		"KC_BOOTSTRAP_ADMIN_USERNAME=admin", "KC_BOOTSTRAP_ADMIN_PASSWORD=admin")
	startUntilCleanup(t, k.process)
	testkit.Eventually(t, 4*scenarioTimeout, "Keycloak to start", func() bool { return k.adminToken() != "" })

	k.admin(t, "POST", "", fields{"realm": "acme", "enabled": true}, nil)
	k.admin(t, "POST", "/acme/roles", fields{"name": "queues"}, nil)
	for _, name := range []string{"checkout", "billing"} {
		k.admin(t, "POST", "/acme/clients", fields{"clientId": name, "secret": "secret", "serviceAccountsEnabled": true}, nil)
	}
	return k
}

// startUntilCleanup starts a command in a process group, which the test's context ends.
func startUntilCleanup(t *testing.T, cmd *exec.Cmd) {
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Wait() }) // the error says that it was killed
}

func (k *keycloak) issuer() string { return k.url + "/realms/acme" }

const tokenPath = "/protocol/openid-connect/token"

// fetchToken returns "" if it fails.
func (k *keycloak) fetchToken(issuer string, form url.Values) string {
	response, err := k.http.PostForm(issuer+tokenPath, form)
	if err != nil {
		return ""
	}
	defer response.Body.Close()
	var grant struct {
		Token string `json:"access_token"`
	}
	if json.NewDecoder(response.Body).Decode(&grant) != nil {
		return ""
	}
	return grant.Token
}

func (k *keycloak) adminToken() string {
	form := url.Values{"grant_type": {"password"}, "client_id": {"admin-cli"}, "username": {"admin"}, "password": {"admin"}}
	return k.fetchToken(k.url+"/realms/master", form)
}

func (k *keycloak) token(client string) string {
	return k.fetchToken(k.issuer(), url.Values{"grant_type": {"client_credentials"}, "client_id": {client}, "client_secret": {"secret"}})
}

func (k *keycloak) admin(t *testing.T, method, path string, body, result any) {
	t.Helper()
	api := apitest.Client{URL: k.url + "/admin/realms", HTTP: k.http}
	api.Options = []apitest.Option{apitest.Headers("Authorization", "Bearer "+k.adminToken(), "Content-Type", "application/json")}
	response, err := api.Try(t.Context(), method, path, body)
	if err == nil && result != nil {
		err = json.Unmarshal(response.Body, result)
	}
	if err != nil || response.Status >= 300 {
		t.Fatalf("%s %s: %v, %+v", method, path, err, response)
	}
}

// grantRole gives the realm role queues to the service account of a client.
func (k *keycloak) grantRole(t *testing.T, client string) {
	var role fields
	var users []struct{ ID string }
	k.admin(t, "GET", "/acme/roles/queues", nil, &role)
	k.admin(t, "GET", "/acme/users?exact=true&username=service-account-"+client, nil, &users)
	k.admin(t, "POST", "/acme/users/"+users[0].ID+"/role-mappings/realm", []fields{role}, nil)
}

// replaceKey adds a signing key, and deletes the previous one at once.
func (k *keycloak) replaceKey(t *testing.T) {
	const provider = "rsa-generated"
	var old []struct{ ID string }
	k.admin(t, "GET", "/acme/components?name="+provider, nil, &old)
	k.admin(t, "POST", "/acme/components", fields{
		"name": provider, "providerId": provider, "providerType": "org.keycloak.keys.KeyProvider", "config": fields{"priority": []string{"200"}},
	}, nil)
	k.admin(t, "DELETE", "/acme/components/"+old[0].ID, nil, nil)
}

// buildTokenWorkers returns the folder and the commands of the guide's programs.
func buildTokenWorkers(t *testing.T) (dir string, commands map[string][]string) {
	pythonPackages := testkit.Installed(t, "../../bin/oauth")
	nodePackages := testkit.Installed(t, "testdata/oauth/node_modules")
	root, err := sdkdriver.Root()
	if err != nil {
		t.Fatal(err)
	}
	build := project{dir: t.TempDir()}
	var programs []program
	for file, language := range map[string]string{"worker.ts": "ts", "worker.py": "python", "worker.go": "go"} {
		programs = append(programs, program{page: "tokens", language: language, file: file, source: tokenGuideFile(t, file)})
	}
	savePrograms(t, build.dir, programs)
	build.run(t, "sh", "-ec", `echo '{"type": "module"}' > package.json
		mkdir node_modules
		ln -s "$0/sdk/typescript" node_modules/queengate
		ln -s "$0/sdk/typescript/node_modules/@types" "$1/openid-client" node_modules
		"$0/sdk/typescript/node_modules/.bin/tsc" --strict --module nodenext --skipLibCheck --types node *.ts
		go mod init guides
		go work init . "$0"
		go build -ldflags=-s -o run`, root, nodePackages)
	python := strings.TrimSpace(build.run(t, root+"/scripts/python.sh", "-c", "import sys; print(sys.executable)"))
	return build.dir, map[string][]string{
		"typescript": {"node", "tokens_worker_ts.js"},
		"python":     {"env", "PYTHONPATH=" + root + "/sdk/python:" + pythonPackages, python, "tokens_worker_py.py"},
		"go":         {"./run", "tokens_worker_go"},
	}
}

// TestTokenGuideWithKeycloak runs the guide's first rule and its workers, with the settings for a private network and authority.
func TestTokenGuideWithKeycloak(t *testing.T) {
	dir, commands := buildTokenWorkers(t)
	t.Parallel()
	k := startKeycloak(t)
	s := newServer(t, "QUEENGATE_GATEWAY_ISSUER_NETWORKS=127.0.0.1/32", "SSL_CERT_FILE="+k.caFile)
	key := s.addAcme(t, strings.Replace(tokenGuideFile(t, "access.yaml"), "https://id.example.com", k.url, 1))
	awaitPush := func(t *testing.T, client string, status int) {
		t.Helper()
		testkit.Eventually(t, scenarioTimeout, fmt.Sprint("the status ", status, " for ", client), func() bool {
			return s.pushWithToken(t, k.token(client), "orders", "by token") == status
		})
	}

	awaitPush(t, "checkout", 403) // without the role
	k.grantRole(t, "checkout")
	k.grantRole(t, "billing")
	awaitPush(t, "checkout", 201)
	awaitPush(t, "billing", 403)
	if status := s.pushWithToken(t, k.token("checkout"), "invoices", 1); status != 403 {
		t.Errorf("a push to another queue got %d", status)
	}

	for language, command := range commands {
		t.Run(language, func(t *testing.T) {
			output := startTokenWorker(t, project{dir: dir, url: s.url}, command, k.caFile, "ISSUER="+k.issuer(), "TOKEN_URL="+k.issuer()+tokenPath)
			// Each step has two jobs, because a poll that was already waiting might receive the first.
			ships := func(step string) {
				t.Helper()
				for n := range 2 {
					order := fmt.Sprint(language, " ", step, " ", n, ".")
					testkit.Eventually(t, scenarioTimeout, "a push", func() bool { return s.pushWithToken(t, key, "orders", order) == 201 })
					testkit.Eventually(t, scenarioTimeout, order, func() bool { return strings.Contains(output(), "shipped "+order) })
				}
			}
			ships("at first")

			old := k.token("checkout")
			k.replaceKey(t)
			awaitPush(t, "checkout", 201)
			testkit.Eventually(t, scenarioTimeout, "the old key to be refused", func() bool {
				return s.pushWithToken(t, old, "orders", "old") == 401
			})
			ships("after a rotation")

			k.signal(t, syscall.SIGSTOP)
			defer k.signal(t, syscall.SIGCONT)
			s.stop()
			s.start()
			ships("after a restart without the provider")

			text := output()
			if n := strings.Count(text, "shipped "+language); n != 6 {
				t.Errorf("6 jobs ran %d times", n)
			}
		})
	}
}

// TestTokenWorkersSendScopeAndAudience uses a token endpoint that requires exactly the parameters that the variables give.
func TestTokenWorkersSendScopeAndAudience(t *testing.T) {
	dir, commands := buildTokenWorkers(t)
	s := newServer(t)
	key := s.addAcme(t, "tenants: [{slug: acme}]")
	for language, command := range commands {
		for _, c := range []struct{ scope, audience string }{{"api://queues/.default orders.push", ""}, {"", "https://queues.example.com"}} {
			t.Run(language, func(t *testing.T) {
				var asked atomic.Bool
				provider := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
					for name, want := range map[string]string{"scope": c.scope, "audience": c.audience} {
						if r.PostFormValue(name) != want || r.PostForm.Has(name) != (want != "") {
							t.Errorf("the token request has %s=%q, want %q", name, r.PostForm[name], want)
						}
					}
					w.Header().Set("Content-Type", "application/json")
					_ = json.NewEncoder(w).Encode(fields{"access_token": key, "token_type": "Bearer", "expires_in": 600})
					asked.Store(true)
				}))
				t.Cleanup(provider.Close)
				caFile := filepath.Join(t.TempDir(), "ca.pem")
				certificate := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: provider.Certificate().Raw})
				if err := os.WriteFile(caFile, certificate, 0o600); err != nil {
					t.Fatal(err)
				}
				startTokenWorker(t, project{dir: dir, url: s.url}, command, caFile,
					"ISSUER="+provider.URL, "TOKEN_URL="+provider.URL, "SCOPE="+c.scope, "AUDIENCE="+c.audience)
				testkit.Eventually(t, scenarioTimeout, "a token request", asked.Load)
			})
		}
	}
}

// startTokenWorker runs a worker of the guide until the test ends, and returns a function that reads its output so far.
func startTokenWorker(t *testing.T, in project, command []string, caFile string, env ...string) func() string {
	output, err := os.Create(filepath.Join(t.TempDir(), "output"))
	if err != nil {
		t.Fatal(err)
	}
	defer output.Close()
	read := func() string { return readText(t, output.Name()) }
	t.Cleanup(func() { t.Log(read()) })
	worker := in.command(t.Context(), command...)
	worker.Env = append(worker.Env, "CLUSTER=acme-prod", "CLIENT_ID=checkout", "CLIENT_SECRET=secret",
		"NODE_EXTRA_CA_CERTS="+caFile, "REQUESTS_CA_BUNDLE="+caFile, "SSL_CERT_FILE="+caFile)
	worker.Env = append(worker.Env, env...)
	worker.Stdout, worker.Stderr = output, output
	startUntilCleanup(t, worker)
	return read
}

func (k *keycloak) signal(t *testing.T, signal syscall.Signal) {
	if err := syscall.Kill(-k.process.Process.Pid, signal); err != nil {
		t.Error(err)
	}
}
