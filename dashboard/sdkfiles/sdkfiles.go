// Package sdkfiles serves the SDK packages that "make sdk-packages" embeds in the binary, the builds of queenctl that are
// installed with it and, if the operator allows, the binary itself.
package sdkfiles

import (
	"bytes"
	"embed"
	"encoding/json"
	"io"
	"io/fs"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/queengate/queengate/wire"
)

// Prefix is the path of the index, and the folder of the files that it names.
const Prefix = "/sdk/"

const (
	folder = "static/dist/"
	index  = "index.json"
)

//go:embed static
var static embed.FS

//go:embed static/not-built.txt
var notBuilt string

// Built reports whether the binary contains the packages.
func Built() bool {
	_, err := fs.Stat(static, folder+index)
	return err == nil
}

// Handler serves the index and the files that it names, which with offerServer include the running program. It takes the
// full request path.
func Handler(log *slog.Logger, offerServer bool) http.Handler {
	const cannotOfferServer = "cannot offer the server at " + Prefix + "; gateway.offer_server has no effect"
	if !Built() {
		if offerServer {
			log.Warn(cannotOfferServer, "err", strings.TrimSpace(notBuilt))
		}
		return newHandler(static, programs{})
	}
	var offered programs
	self, err := os.Executable()
	if err == nil {
		offered, err = openQueenctl(filepath.Dir(self))
	}
	if err != nil {
		log.Info("cannot offer queenctl at "+Prefix+"; tenants can still build it from source", "err", err)
	}
	if offerServer {
		if offered.server, err = openServer(); err != nil {
			log.Warn(cannotOfferServer, "err", err)
		}
	}
	return newHandler(static, offered)
}

type handler struct {
	index []byte // nil without the packages
	files map[string]download
}

type download struct {
	content *io.SectionReader // shared by all requests, which use only ReadAt
	limiter *limiter
}

// streamer is the ResponseWriter of a gateway. Its Write would keep a copy of the file for each client that reads it.
type streamer interface {
	StreamBody(body io.Reader, size int)
}

// newHandler serves the embedded packages and the programs.
func newHandler(embedded fs.FS, offered programs) *handler {
	h := &handler{files: map[string]download{}}
	var members map[string]string
	if text, err := fs.ReadFile(embedded, folder+index); err != nil || json.Unmarshal(text, &members) != nil {
		return h
	}
	packages := newLimiter(packageInterval, packageBurst)
	for _, name := range members {
		if body, err := fs.ReadFile(embedded, folder+name); err == nil {
			h.files[name] = download{io.NewSectionReader(bytes.NewReader(body), 0, int64(len(body))), packages}
		}
	}
	offer := func(member string, p *program, l *limiter) {
		// All members are strings, because clients may decode the index as a map of them.
		members[member] = p.fileName()
		members[member+"Platform"] = p.os + "/" + p.arch
		members[member+"Sha256"] = p.sha256
		h.files[p.fileName()] = download{p.content, l}
	}
	queenctl := newLimiter(queenctlInterval, queenctlBurst)
	if p := offered.queenctl; p != nil {
		offer("queenctl", p, queenctl)
		offer(p.build(), p, queenctl)
	}
	for _, p := range offered.otherPlatforms {
		offer(p.build(), p, queenctl)
	}
	if p := offered.server; p != nil {
		offer("server", p, newLimiter(serverInterval, serverBurst))
	}
	text, _ := json.Marshal(members) // strings always encode
	h.index = append(text, '\n')
	return h
}

func (h *handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	_, name, _ := strings.Cut(r.URL.Path, Prefix)
	header := w.Header()
	header.Set("Content-Type", "application/json")
	header.Set("Cache-Control", "no-store")
	header.Set("X-Content-Type-Options", "nosniff")
	switch file, found := h.files[name]; {
	case r.Method != http.MethodGet && r.Method != http.MethodHead:
		header.Set("Allow", "GET, HEAD")
		refuse(w, r, wire.MethodNotAllowed, "use GET")
	case h.index == nil:
		refuse(w, r, wire.NotFound, strings.TrimSpace(notBuilt))
	case name == "" || name == index:
		_, _ = w.Write(h.index)
	case !found:
		refuse(w, r, wire.NotFound, "a gateway serves only the SDK packages of its own build: download one that "+Prefix+" lists, and keep it in your project")
	case !file.limiter.allow(r.RemoteAddr):
		header.Set("Retry-After", strconv.Itoa(int(file.limiter.interval.Seconds())))
		refuse(w, r, wire.RateLimited, "too many SDK downloads: keep the file in your project instead of downloading it for every build")
	default:
		header.Set("Content-Type", "application/octet-stream")
		header.Set("Cache-Control", "public, max-age=31536000, immutable") // the name contains a hash
		send(w, file.content)
	}
}

func send(w http.ResponseWriter, content *io.SectionReader) {
	body := deadlineReader{io.NewSectionReader(content, 0, content.Size()), time.Now().Add(maxDownloadTime)}
	if s, ok := w.(streamer); ok {
		s.StreamBody(body, int(content.Size()))
		return
	}
	_, _ = io.Copy(w, body)
}

func refuse(w http.ResponseWriter, r *http.Request, code wire.Code, detail string) {
	w.WriteHeader(code.Status())
	_, _ = w.Write(wire.Errorf(code, "%s", detail).AppendJSON(nil, r.Header.Get(wire.HeaderRequestID)))
}
