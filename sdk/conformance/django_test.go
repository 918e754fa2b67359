//go:build system && django

package conformance

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/pgtest"
)

const djangoGuide = "../../docs/guides/django.md"

// TestDjango installs the gateway's wheel with its extra, and runs the guide and the backend's tests on each supported
// release of Django. `make test/django` provides their Python and wheels.
func TestDjango(t *testing.T) {
	installed := testkit.Installed(t, "../../bin/django")
	server := newServer(t)
	for _, release := range []string{"6.0", "6.1"} {
		t.Run(release, func(t *testing.T) {
			t.Parallel()
			var tenant struct {
				Key string `json:"api_key"`
			}
			server.admin(t, "/bootstrap", fields{"tenant_slug": fmt.Sprint("django-", serial.Add(1)), "plan": "free", "cell": "local"}, &tenant)
			app := project{t.TempDir(), server.url, tenant.Key}
			shell := func(t *testing.T, script string) {
				t.Helper()
				app.runExample(t, script, "env", "no_proxy=*", "PIP_NO_INDEX=1", "PIP_FIND_LINKS="+filepath.Join(installed, release),
					"bash", "-ec", ". venv/bin/activate\n"+script)
			}
			app.run(t, installed+"/python/bin/python", "-m", "venv", "venv")
			shell(t, shellLine(t, "[django]", djangoGuide)+`pip install psycopg psycopg-binary
				python -c 'import queengate, sys; assert "django" not in sys.modules'
				python -c 'import django; print("release", django.__version__)'   # prints: release `+release)

			t.Run("guide", func(t *testing.T) {
				savePythonBlocks(t, app.dir, djangoGuide)
				shell(t, `django-admin startproject shop . && cat settings.py >> shop/settings.py && mv tasks.py shop
					`+strings.TrimSpace(shellLine(t, "queengate_worker", djangoGuide))+` &
					trap "kill $!" EXIT
					python manage.py shell < try_it.py   `+printsComment.FindString(readText(t, djangoGuide)))
			})
			t.Run("backend", func(t *testing.T) { testDjangoBackend(t, server, app.dir+"/venv/bin/python") })
		})
	}
}

func testDjangoBackend(t *testing.T, server *server, python string) {
	cluster := fmt.Sprint("django-", serial.Add(1))
	tests := project{"testdata/django", server.url, server.newCluster(t, cluster, "local", fields{"max_payload_bytes": 256 << 10})}
	addKey := func(key fields) string {
		var created struct{ Key string }
		server.admin(t, "/clusters/"+cluster+"/keys", key, &created)
		return created.Key
	}
	database, err := pgconn.ParseConfig(pgtest.DSN(t))
	if err != nil {
		t.Fatal(err)
	}
	only := fields{"produce": []string{"tasks.*"}, "consume": []string{"tasks.*"}, "kv": []string{"django-tasks"}}
	cmd := tests.command(t.Context(), python, "-m", "unittest", "-v")
	p := newProxy(t, server.url)
	cmd.Env = append(cmd.Env, "DJANGO_SETTINGS_MODULE=settings", "PYTHONPATH=../tasks", "PROXY_URL="+p.url, scriptFaults(t, p),
		"RESTRICTED_KEY="+addKey(fields{"name": "restricted", "scopes": []string{"produce", "consume"}, "only": only}),
		"CONSUME_KEY="+addKey(fields{"name": "consume", "scopes": []string{"consume"}}),
		"SHORT_HORIZON_KEY="+server.newKey(t, fields{"timer_horizon_s": 2}),
		"NO_KV_ROOM_KEY="+server.newKey(t, fields{"kv_max_rows": 0}),
		"PGHOST="+database.Host, fmt.Sprint("PGPORT=", database.Port), "PGUSER="+database.User,
		"PGPASSWORD="+database.Password, "PGDATABASE="+database.Database)
	cmd.Stdout, cmd.Stderr = t.Output(), t.Output()
	if err := cmd.Run(); err != nil {
		t.Fatal(err)
	}
}
