package sdkfiles

import (
	"crypto/sha256"
	"debug/buildinfo"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"runtime"

	"github.com/queengate/queengate/internal/version"
)

// program is an executable that tenants can download. Its file stays open until the process ends, so an upgrade that
// replaces the file does not change what this gateway serves.
type program struct {
	name     string
	content  *io.SectionReader
	os, arch string
	sha256   string // in hex
}

// build names the program and its platform, as in queenctl-darwin-arm64.
func (p *program) build() string { return p.name + "-" + p.os + "-" + p.arch }

func (p *program) fileName() string {
	name := p.build() + "-" + p.sha256[:10]
	if p.os == "windows" {
		return name + ".exe"
	}
	return name
}

// programs are the executables that a gateway offers. Each may be missing.
type programs struct {
	server, queenctl *program
	otherPlatforms   []*program // builds of queenctl
}

// downloadFolders hold queenctl for other platforms. They are relative to the server's folder: the first is that of the
// release archive, and the second that of the Debian package and the image.
var downloadFolders = []string{"downloads", "../share/queengate/downloads"}

// openQueenctl opens the builds of queenctl that are installed with the server in dir. It returns the usable ones even
// if others fail.
func openQueenctl(dir string) (found programs, err error) {
	found.queenctl, err = openProgram(filepath.Join(dir, "queenctl"), "queenctl")
	for _, folder := range downloadFolders {
		folder = filepath.Join(dir, folder)
		names, _ := fs.Glob(os.DirFS(folder), "queenctl-*") // fails only for an invalid pattern
		for _, name := range names {
			p, openErr := openProgram(filepath.Join(folder, name), "queenctl")
			if openErr != nil {
				err = errors.Join(err, openErr)
				continue
			}
			found.otherPlatforms = append(found.otherPlatforms, p)
		}
	}
	return found, err
}

// openServer opens the running program. On Linux, that works even if its file has been replaced since it started.
func openServer() (*program, error) {
	if runtime.GOOS == "linux" {
		return openProgram("/proc/self/exe", "queengate")
	}
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	return openProgram(self, "queengate")
}

func openProgram(location, name string) (*program, error) {
	file, err := os.Open(location)
	if err != nil {
		return nil, err
	}
	p, err := inspectProgram(file, name, version.String())
	if err != nil {
		return nil, errors.Join(fmt.Errorf("%s: %w", location, err), file.Close())
	}
	return p, nil
}

// inspectProgram fails unless the file is the named program in the wanted version. That keeps any other file in its place
// from being published.
func inspectProgram(file *os.File, name, want string) (*program, error) {
	build, err := buildinfo.Read(file)
	if err != nil {
		return nil, err
	}
	if got := version.Of(build); path.Base(build.Path) != name || got != want {
		return nil, fmt.Errorf("found %s %s, want %s %s", path.Base(build.Path), got, name, want)
	}
	hash := sha256.New()
	size, err := io.Copy(hash, file)
	if err != nil {
		return nil, err
	}
	p := &program{name: name, content: io.NewSectionReader(file, 0, size), sha256: hex.EncodeToString(hash.Sum(nil))}
	for _, s := range build.Settings {
		switch s.Key {
		case "GOOS":
			p.os = s.Value
		case "GOARCH":
			p.arch = s.Value
		}
	}
	return p, nil
}
