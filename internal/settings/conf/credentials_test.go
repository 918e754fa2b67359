package conf

import (
	"io"
	"path/filepath"
	"strings"
	"testing"
)

func TestSystemdCredentialsAreSettings(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ file, env, password, problem string }{
		{file: "setting_quota.password", password: "secret"},
		{file: "cell.key"},
		{file: "setting_quota.pasword", problem: "quota.pasword: no such secret setting"},
		{file: "setting_quota.mode", problem: "quota.mode: no such secret setting"},
		{file: "setting_quota.password", env: "QUEENGATE_QUOTA_PASSWORD=old", problem: "set twice (environment QUEENGATE_QUOTA_PASSWORD and"},
	} {
		var got world
		env := []string{"CREDENTIALS_DIRECTORY=" + filepath.Dir(write(t, c.file, "secret\n")), c.env}
		_, err := settings(&got).Load("run", nil, env, io.Discard, nil)
		if c.problem == "" && (err != nil || got.Password.Reveal() != c.password) || c.problem != "" && (err == nil || !strings.Contains(err.Error(), c.problem)) {
			t.Errorf("%+v: got password %q and error %v", c, got.Password.Reveal(), err)
		}
	}
}
