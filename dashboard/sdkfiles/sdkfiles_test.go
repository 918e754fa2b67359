package sdkfiles

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"testing/fstest"
	"testing/synctest"
	"time"
)

var built = fstest.MapFS{folder + index: {Data: []byte(`{"python":"q-1+h2.whl"}`)}, folder + "q-1+h2.whl": {Data: []byte("the wheel")}}

func request(h http.Handler, method, path, client string) *httptest.ResponseRecorder {
	r, w := httptest.NewRequest(method, path, nil), httptest.NewRecorder()
	r.RemoteAddr = client + ":0"
	h.ServeHTTP(w, r)
	return w
}

func TestRouting(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		files        fstest.MapFS
		method, path string
		status       int
		body, cache  string
	}{
		{built, "GET", "/sdk", 200, `{"python":"q-1+h2.whl"}`, "no-store"},
		{built, "GET", "/sdk/", 200, `{"python":"q-1+h2.whl"}`, "no-store"},
		{built, "GET", "/sdk/q-1+h2.whl", 200, "the wheel", "immutable"},
		{built, "GET", "/sdk/q-1%2Bh2.whl", 200, "the wheel", "immutable"},
		{built, "GET", "/sdk/q-1+h1.whl", 404, "of its own build", "no-store"},
		{built, "PUT", "/sdk/q-1+h2.whl", 405, "use GET", "no-store"},
		{nil, "GET", "/sdk/", 404, "built without the SDK packages", "no-store"},
	} {
		w := request(newHandler(c.files, programs{}), c.method, c.path, "192.0.2.1")
		if w.Code != c.status || !strings.Contains(w.Body.String(), c.body) || !strings.Contains(w.Header().Get("Cache-Control"), c.cache) {
			t.Errorf("%s %s: %d %v %s", c.method, c.path, w.Code, w.Header(), w.Body)
		}
	}
}

func TestDownloadsAreLimited(t *testing.T) {
	t.Parallel()
	queenctl := &program{name: "queenctl", content: io.NewSectionReader(strings.NewReader("x"), 0, 1), sha256: "0123456789"}
	server := &program{name: "queengate", content: queenctl.content, sha256: queenctl.sha256}
	synctest.Test(t, func(t *testing.T) {
		h := newHandler(built, programs{queenctl: queenctl, server: server})
		for _, file := range []struct {
			name, retryAfter string
			burst            int
			interval         time.Duration
		}{
			{server.fileName(), "600", serverBurst, serverInterval},
			{queenctl.fileName(), "60", queenctlBurst, queenctlInterval},
			{"q-1+h2.whl", "1", packageBurst, packageInterval},
		} {
			expect := func(clients string, want int) {
				t.Helper()
				got := map[string]int{}
				for i := range 4000 {
					w := request(h, "GET", Prefix+file.name, fmt.Sprintf(clients, i))
					got[fmt.Sprint(w.Code, " ", w.Header().Get("Retry-After"))]++
				}
				if got["200 "] != want || got["429 "+file.retryAfter] != 4000-want {
					t.Errorf("%s from %s: got %v, want %d downloads", file.name, clients, got, want)
				}
			}
			const oneNetwork, manyNetworks = "[2001:db8::%x]", "[2001:db8:%x::1]"
			expect(oneNetwork, file.burst)
			expect(manyNetworks, (buckets-1)*file.burst)
			time.Sleep(file.interval)
			expect(manyNetworks, buckets)
		}
	})
}

// streamRecorder keeps the body unread, as a gateway does for a slow client.
type streamRecorder struct {
	http.ResponseWriter
	body io.Reader
}

func (s *streamRecorder) StreamBody(body io.Reader, _ int) { s.body = body }

func TestSlowDownloadsEnd(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := &streamRecorder{ResponseWriter: httptest.NewRecorder()}
		newHandler(built, programs{}).ServeHTTP(w, httptest.NewRequest("GET", "/sdk/q-1+h2.whl", nil))
		for _, want := range []error{nil, errDownloadTooSlow} {
			time.Sleep(maxDownloadTime - time.Second)
			if _, err := w.body.Read(make([]byte, 1)); !errors.Is(err, want) {
				t.Errorf("got %v, want %v", err, want)
			}
		}
	})
}

// buildQueenctl builds an empty program of that name in a new folder, and runs a script there.
func buildQueenctl(t *testing.T, script string) (dir string) {
	t.Helper()
	const source = `go mod init queenctl; echo 'package main; func main() {}' >main.go; go build -buildvcs=false;`
	build := exec.CommandContext(t.Context(), "sh", "-ec", source+script)
	build.Dir = t.TempDir()
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	return build.Dir
}

func TestBuildsAreFoundInArchivesAndPackages(t *testing.T) {
	t.Parallel()
	dir := buildQueenctl(t, `for folder in archive/downloads usr/share/queengate/downloads; do
			mkdir -p $folder; cp main.go $folder/queenctl-broken; cp queenctl $folder/queenctl-good
		done`)
	for _, serverFolder := range []string{"archive", "usr/bin"} {
		found, err := openQueenctl(filepath.Join(dir, serverFolder))
		if len(found.otherPlatforms) != 1 || err == nil || !strings.Contains(err.Error(), "queenctl-broken") {
			t.Errorf("%s: got %+v, %v; want one build, and an error for the other", serverFolder, found, err)
		}
	}
}

func TestEachPlatformGetsItsBuild(t *testing.T) {
	t.Parallel()
	build := func(system string) *program {
		return &program{"queenctl", io.NewSectionReader(strings.NewReader(system), 0, int64(len(system))), system, "amd64", "0123456789"}
	}
	h := newHandler(built, programs{queenctl: build("linux"), otherPlatforms: []*program{build("darwin"), build("windows")}})
	var members map[string]string
	if err := json.Unmarshal(h.index, &members); err != nil {
		t.Fatal(err)
	}
	for member, want := range map[string]string{
		"queenctl": "linux", "queenctl-linux-amd64": "linux", "queenctl-darwin-amd64": "darwin", "queenctl-windows-amd64": "windows",
	} {
		got := request(h, "GET", Prefix+members[member], "192.0.2.1").Body.String()
		if got != want || strings.HasSuffix(members[member], ".exe") != (want == "windows") {
			t.Errorf("%s: got %q from %q, want %q", member, got, members[member], want)
		}
	}
}

func TestOnlyQueenctlOfTheSameVersionIsOffered(t *testing.T) {
	t.Parallel()
	dir := buildQueenctl(t, "")
	inspect := func(path, version string) (*program, error) {
		file, err := os.Open(path)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { file.Close() })
		return inspectProgram(file, "queenctl", version)
	}
	path := filepath.Join(dir, "queenctl")
	for _, c := range [][3]string{
		{path, "0.6.0", "found queenctl devel, want queenctl 0.6.0"},
		{os.Args[0], "devel", "found sdkfiles.test"},
		{filepath.Join(dir, "main.go"), "devel", "unrecognized file format"},
	} {
		if _, err := inspect(c[0], c[1]); err == nil || !strings.Contains(err.Error(), c[2]) {
			t.Errorf("%s: got %v, want %q", c[0], err, c[2])
		}
	}

	queenctl, err := inspect(path, "devel")
	if err != nil {
		t.Fatal(err)
	}
	want, err := os.ReadFile(path)
	if err = errors.Join(err, os.Remove(path)); err != nil { // as an upgrade does
		t.Fatal(err)
	}
	h := newHandler(built, programs{queenctl: queenctl})
	var members map[string]string
	if err := json.Unmarshal(request(h, "GET", Prefix, "192.0.2.1").Body.Bytes(), &members); err != nil {
		t.Fatal(err)
	}
	if members["queenctlPlatform"] != runtime.GOOS+"/"+runtime.GOARCH || members["queenctlSha256"] != fmt.Sprintf("%x", sha256.Sum256(want)) {
		t.Errorf("the index is %v", members)
	}
	for range 2 {
		if got := request(h, "GET", Prefix+members["queenctl"], "192.0.2.1").Body.String(); got != string(want) {
			t.Errorf("the download of %d bytes differs from the file of %d", len(got), len(want))
		}
	}
}
