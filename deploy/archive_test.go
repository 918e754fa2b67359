package deploy

import (
	"os/exec"
	"regexp"
	"strings"
	"testing"
)

// test/deploy runs these commands under PostgreSQL. This covers the failures that it cannot cause.
func TestWALArchiveCommands(t *testing.T) {
	t.Parallel()
	commands := func(file, setting string, want int) (found []string) {
		local := strings.NewReplacer("/backup/wal", "wal", "/var/lib/pgarchive", "wal", "%f", "$1", "%p", "$2")
		for _, m := range regexp.MustCompile(`(?m)^ *`+setting+`(?::| =) '?(.+?)'?$`).FindAllStringSubmatch(read(t, file), -1) {
			found = append(found, local.Replace(m[1]))
		}
		if len(found) != want {
			t.Fatalf("%s sets %s %d times, want %d", file, setting, len(found), want)
		}
		return found
	}
	const guide = "../docs/operations/backup.md"
	restores := commands(guide, "restore_command", 2)
	archive, restore := commands(guide, "archive_command", 1)[0], restores[0]
	for name, same := range map[string]bool{
		"archive_command of patroni.yml":   commands("patroni/patroni.yml", "archive_command", 1)[0] == archive,
		"restore_command of the rescue":    commands("../docs/operations/rescue.md", "restore_command", 1)[0] == restore,
		"restore_command of the rehearsal": restores[1] == restore,
	} {
		if !same {
			t.Errorf("the %s differs from that of the backup guide", name)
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
