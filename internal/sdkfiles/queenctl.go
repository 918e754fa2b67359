package sdkfiles

import (
	"crypto/sha256"
	"debug/buildinfo"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"

	"github.com/queengate/queengate/internal/version"
)

// program is a queenctl that tenants can download.
type program struct {
	content  *io.SectionReader
	os, arch string
	sha256   string // in hex
}

func (p *program) fileName() string {
	return fmt.Sprintf("queenctl-%s-%s-%s", p.os, p.arch, p.sha256[:10])
}

// openQueenctl opens the queenctl in the folder of the running program. The file stays open until the process ends, so
// an upgrade that replaces it does not change what this gateway serves.
func openQueenctl() (*program, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	file, err := os.Open(filepath.Join(filepath.Dir(self), "queenctl"))
	if err != nil {
		return nil, err
	}
	p, err := inspectQueenctl(file, version.String())
	if err != nil {
		return nil, errors.Join(fmt.Errorf("%s: %w", file.Name(), err), file.Close())
	}
	return p, nil
}

// inspectQueenctl fails unless the file is a queenctl of the wanted version. That keeps any other file of this name from
// being published.
func inspectQueenctl(file *os.File, want string) (*program, error) {
	build, err := buildinfo.Read(file)
	if err != nil {
		return nil, err
	}
	if got := version.Of(build); path.Base(build.Path) != "queenctl" || got != want {
		return nil, fmt.Errorf("found %s %s, want queenctl %s", path.Base(build.Path), got, want)
	}
	hash := sha256.New()
	size, err := io.Copy(hash, file)
	if err != nil {
		return nil, err
	}
	p := &program{content: io.NewSectionReader(file, 0, size), sha256: hex.EncodeToString(hash.Sum(nil))}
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
