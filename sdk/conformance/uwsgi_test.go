//go:build system && long

package conformance

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/queengate/queengate/internal/testkit"
)

// testUWSGI runs Django under uWSGI, which forks without Python's hooks. Its threads are off by default before release 2.0.27.
func testUWSGI(t *testing.T, server *server, apps project, pythonPath string) {
	for name, flags := range map[string]string{
		"with default options": "",
		"with threads enabled": "--enable-threads",
		"with request threads": "--threads 4",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := &session{T: t, server: server, key: server.key, queue: fmt.Sprint("q", serial.Add(1))}
			port, fifo := testkit.FreePort(t), filepath.Join(t.TempDir(), "fifo")
			stop := s.serve(apps, port, append([]string{"env", "QUEUE=" + s.queue, pythonPath, "PYTHONDONTWRITEBYTECODE=1", "uwsgi_python3", "--master-fifo", fifo},
				strings.Fields(fmt.Sprintf("--module django_app --need-app --http-socket 127.0.0.1:%d --master --processes 2 --die-on-term %s", port, flags))...))
			want := s.visit(port, []string{"push", "async", "batch"})
			if t.Failed() {
				return
			}

			const replaceWorkers = "w"
			if err := os.WriteFile(fifo, []byte(replaceWorkers), 0o600); err != nil {
				t.Fatal(err)
			}
			s.await("the old workers to flush their batchers", func() bool { return len(s.stored(s.queue)) == len(want) })
			want = slices.Concat(want, s.visit(port, []string{"push"}))
			stop()
			s.wantStoredInAnyOrder(want)
		})
	}
}
