//go:build system

package deploy

import (
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"
)

// fakeAptGet runs the service commands of a typical package, with the PATH that apt would give them.
const fakeAptGet = `case " $* " in *" install "*) ;; *) exit 0 ;; esac
for argument; do case $argument in DPkg::Path=*) PATH=${argument#*=} ;; esac; done
pg_createcluster 15 main
update-rc.d demo defaults
invoke-rc.d demo start
deb-systemd-helper --quiet was-enabled demo.service
deb-systemd-helper enable demo.service
deb-systemd-invoke restart demo.service
cp "$FAKES/id" "$CC"`

func TestNeedInstallsOnceAndEnablesNoService(t *testing.T) {
	dir := t.TempDir()
	const logCall = `echo "${0##*/} $*" >>"$FAKES/calls"`
	for name, script := range map[string]string{
		"id": "echo 0", "apt-get": fakeAptGet, "apt-config": `echo "apt_state='$FAKES' dpkg_path='$PATH'"`,
		"pg_createcluster": logCall, "update-rc.d": logCall, "invoke-rc.d": logCall, "deb-systemd-helper": logCall, "deb-systemd-invoke": logCall,
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte("#!/bin/sh -e\n"+script+"\n"), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	var copies sync.WaitGroup
	for range 2 {
		copies.Go(func() {
			cmd := exec.CommandContext(t.Context(), "../scripts/need.sh", "cc")
			cmd.Env = []string{"FAKES=" + dir, "CC=" + dir + "/cc", "PATH=" + dir + ":" + os.Getenv("PATH")}
			if out, err := cmd.CombinedOutput(); err != nil {
				t.Errorf("need.sh: %v\n%s", err, out)
			}
		})
	}
	copies.Wait()

	const want = `update-rc.d demo defaults-disabled
deb-systemd-helper --quiet was-enabled demo.service
deb-systemd-helper update-state demo.service
`
	if got := read(t, dir+"/calls"); got != want {
		t.Errorf("the system's commands were called as\n%swant\n%s", got, want)
	}
}
