package login

import (
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"golang.org/x/crypto/bcrypt"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/wire"
)

func TestPasswordMatches(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	long := strings.Repeat("ü", 36)
	old, err := bcrypt.GenerateFromPassword([]byte(long), bcrypt.MinCost)
	if err != nil {
		t.Fatal(err)
	}
	// A test vector of the Argon2 reference implementation.
	const reference = "$argon2id$v=19$m=256,t=2,p=1$c29tZXNhbHQ$nf65EOgLrQMR/uIPnA4rEsF5h7TKyQwu9U1bMCHGi/4"
	for name, c := range map[string]struct {
		hash, password string
		want           bool
	}{
		"argon2id":               {Hash(long + "a"), long + "a", true},
		"argon2id, last byte":    {Hash(long + "a"), long + "b", false},
		"other parameters":       {reference, "password", true},
		"bcrypt":                 {string(old), long, true},
		"bcrypt beyond 72 bytes": {string(old), long + "a", false},
		"no password":            {"", "", false},
		"empty key":              {"$argon2id$v=19$m=256,t=2,p=1$c29tZXNhbHQ$", "", false},
		"zero passes":            {strings.Replace(reference, "t=2", "t=0", 1), "password", false},
		"huge memory":            {strings.Replace(reference, "m=256", "m=4000000000", 1), "password", false},
	} {
		if got := PasswordMatches(c.hash, c.password); got != c.want {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}

func TestHashingIsBounded(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h, release := newHasher(), make(chan struct{})
		var started atomic.Int32
		work := func() error {
			started.Add(1)
			<-release
			return nil
		}
		for range maxHashQueue {
			go h.do(t.Context(), work)
		}
		synctest.Wait()
		if err := h.do(t.Context(), work); started.Load() > 4 || wire.AsError(err).Code != wire.GatewayOverloaded {
			t.Errorf("%d hashes run at once; a full queue returned %v", started.Load(), err)
		}
		close(release)
		synctest.Wait()
		if started.Load() != maxHashQueue {
			t.Errorf("%d of %d queued hashes ran", started.Load(), maxHashQueue)
		}
	})
}

// BenchmarkWrongPassword shows that a failed login costs the same for every kind of account.
func BenchmarkWrongPassword(b *testing.B) {
	old, err := bcrypt.GenerateFromPassword([]byte("right"), bcrypt.DefaultCost)
	if err != nil {
		b.Fatal(err)
	}
	for name, hash := range map[string]string{"unknown": "", "argon2id": Hash("right"), "bcrypt": string(old)} {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				PasswordMatches(hash, "wrong")
			}
		})
	}
}

func TestPasswordsMatchInAnyUnicodeForm(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	const composed, decomposed, mixed = "été", "e\u0301te\u0301", "éte\u0301"
	asTyped := func(password string) string { // as earlier releases hashed it
		return argonParams{memory: 8, passes: 1, threads: 1}.hash(password, []byte("saltsalt"), 32)
	}
	for _, c := range [][2]string{
		{Hash(decomposed), composed}, {asTyped(composed), decomposed}, {asTyped(decomposed), composed}, {asTyped(mixed), mixed},
	} {
		if !PasswordMatches(c[0], c[1]) {
			t.Errorf("%+q does not match %s", c[1], c[0])
		}
	}
}
