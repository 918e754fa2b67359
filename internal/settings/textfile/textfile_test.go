package textfile

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

const bom = "\ufeff"

func TestRead(t *testing.T) {
	t.Parallel()
	read := func(saved string) ([]byte, error) {
		name := filepath.Join(t.TempDir(), "file")
		if err := os.WriteFile(name, []byte(saved), 0o600); err != nil {
			t.Fatal(err)
		}
		return Read(name)
	}
	for name, c := range map[string]struct{ saved, want string }{
		"empty":                {"", ""},
		"UTF-8 with a mark":    {bom + " aé\r\n", " aé\r\n"},
		"UTF-16 little endian": {"\xff\xfea\x00\xe9\x00", "aé"},
		"UTF-16 big endian":    {"\xfe\xff\x00a\x00\xe9", "aé"},
		"concatenated PEM":     {bom + "-----BEGIN A\n" + bom + "-----BEGIN B\n", "-----BEGIN A\n-----BEGIN B\n"},
		"PEM after two marks":  {"-----BEGIN A\n" + bom + bom + "-----BEGIN B\n", "-----BEGIN A\n-----BEGIN B\n"},
		"a mark after PEM":     {"-----END A-----" + bom + "\n", "-----END A-----\n"},
		"UTF-16, not ASCII":    {"\xff\xfe\xe9\x00a\x00", "éa"},
		"UTF-16, empty":        {"\xff\xfe", ""},
		"binary secret":        {"\xff\x91\x07\x00" + bom + "\ufffd", "\xff\x91\x07\x00" + bom + "\ufffd"},
		"binary after a mark":  {bom + "\xff\xfe\x91\x07\x00", "\xff\xfe\x91\x07\x00"},
	} {
		if got, err := read(c.saved); err != nil || string(got) != c.want {
			t.Errorf("%s: got %q, %v, want %q", name, got, err, c.want)
		}
	}
	if _, err := read("\xff\xfea\x00\n"); err == nil || !strings.Contains(err.Error(), "UTF-16") {
		t.Errorf("UTF-16 with an appended byte: got %v, want the encoding", err)
	}
	if _, err := read(strings.Repeat("x", maxBytes+1)); err == nil || !strings.Contains(err.Error(), "4 MiB") {
		t.Errorf("an oversized file: got %v, want the limit", err)
	}
}
