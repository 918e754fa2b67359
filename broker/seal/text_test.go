package seal

import (
	"errors"
	"strings"
	"testing"

	"github.com/google/uuid"
)

func TestAnErrorOpensWholeAndCutButOnlyForItsTenant(t *testing.T) {
	key, err := ParseKey(strings.Repeat("c3", 31) + "01")
	if err != nil {
		t.Fatal(err)
	}
	keys, tenant := NewRing(key), uuid.New()
	for _, length := range []int{1, 255, 256, 257, 4096, 5000} {
		prefix := func(n int) string { return strings.Repeat("😀", min(length, n)) }
		sealed, err := SealError(keys, tenant, prefix(length))
		if err != nil {
			t.Fatal(err)
		}
		for stored, want := range map[string]string{sealed + " (a note)": prefix(4096) + " (a note)", CutError(sealed, 256): prefix(256)} {
			if got, err := OpenText(keys, tenant, stored); err != nil || got != want {
				t.Errorf("%d characters: got %d bytes and %v, want %d bytes", length, len(got), err, len(want))
			}
		}
		if n := len(CutError(sealed, 256)); n >= 1500 {
			t.Errorf("a part has %d bytes, which queen.cut_text would damage", n)
		}
		if _, err := OpenText(keys, uuid.New(), sealed); !errors.Is(err, ErrBroken) {
			t.Errorf("for another tenant: %v", err)
		}
	}
}
