package deploy

import (
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
)

// test/deploy runs these commands under PostgreSQL. This covers the failures that it cannot cause.
func TestWALArchiveCommands(t *testing.T) {
	t.Parallel()
	command := func(file, setting string) string {
		text, err := os.ReadFile(file)
		found := regexp.MustCompile(`(?m)^ *` + setting + `(?::| =) '?(.+?)'?$`).FindSubmatch(text)
		if found == nil {
			t.Fatalf("%s has no %s: %v", file, setting, err)
		}
		return strings.NewReplacer("/backup/wal", "wal", "/var/lib/pgarchive", "wal", "%f", "$1", "%p", "$2").Replace(string(found[1]))
	}
	archive, restore := command("../docs/operations/backup.md", "archive_command"), command("../docs/operations/backup.md", "restore_command")
	for file, setting := range map[string]string{
		"patroni/patroni.yml": "archive_command", "../docs/operations/rescue.md": "restore_command", "../docs/operations/backup.md": "restore_command",
	} {
		if command(file, setting) != command("../docs/operations/backup.md", setting) {
			t.Errorf("the %s of %s differs from that of the backup guide", setting, file)
		}
	}
	shell := exec.Command("sh", "-exc", `archive() (`+archive+`); restore() (`+restore+`)
		status() { want=$1 got=0; shift; "$@" || got=$?; test $got = $want; }
		mkdir wal unreadable; echo one > one; echo two > two
		status 1 archive A unreadable; test ! -e wal/A.gz
		archive A one; archive A one; status 1 archive A two
		restore A out; cmp one out
		cp two wal/B; restore B out; cmp two out
		status 1 restore C out
		head -c 15 wal/A.gz > wal/C.gz; status 255 restore C out # above 125, so PostgreSQL does not take it for the archive's end`)
	shell.Dir = t.TempDir()
	if out, err := shell.CombinedOutput(); err != nil {
		t.Errorf("%v:\n%s", err, out)
	}
}
