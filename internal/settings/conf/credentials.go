package conf

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

const (
	// credentialsVariable names the folder in which systemd gives a service its credentials.
	credentialsVariable = "CREDENTIALS_DIRECTORY"
	// credentialPrefix is what LoadCredential=setting:FOLDER puts before the name of each file in FOLDER.
	credentialPrefix = "setting_"

	credentialsHint = "The service cannot read files that only root may read. Move the secret to a file named after its setting, " +
		"in /etc/queengate/keys/gateway or /etc/queengate/keys/broker (docs/operations/installing.md)."
)

// fromCredentials reads the systemd credentials that are named after settings. A setting that also has another source is an
// error: if either won silently, an operator could rotate a key that is not in use.
func (s *Set) fromCredentials(dir string) (problems []error) {
	if dir == "" {
		return nil
	}
	files, err := os.ReadDir(dir)
	if err != nil {
		return []error{fmt.Errorf("read systemd credentials: %w", err)}
	}
	settings := map[string]*setting{}
	for t := range s.of("") {
		settings[t.key] = t
	}
	for _, file := range files {
		key, ok := strings.CutPrefix(file.Name(), credentialPrefix)
		if !ok {
			continue
		}
		origin := "systemd credential " + file.Name()
		switch t := settings[key]; {
		case t == nil || !t.file:
			problems = append(problems, fmt.Errorf("%s: no such secret setting; rename or remove the file (%s)", key, origin))
		case t.origin != "" && !t.emptyFile:
			problems = append(problems, fmt.Errorf("%s: set twice (%s and %s)", key, t.origin, origin))
		default:
			problems = append(problems, t.takeFile(filepath.Join(dir, file.Name()), origin))
		}
	}
	return problems
}
