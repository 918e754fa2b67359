package datadir

import (
	"crypto/ed25519"
	"crypto/x509"
	"encoding/pem"
	"strings"
	"testing"
)

func TestEveryPublicKeyOfAFileIsRead(t *testing.T) {
	t.Parallel()
	newKey := func() (ed25519.PublicKey, string) {
		key, _, _ := ed25519.GenerateKey(nil)
		der, err := x509.MarshalPKIXPublicKey(key)
		if err != nil {
			t.Fatal(err)
		}
		return key, string(pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: der}))
	}
	first, a := newKey()
	second, b := newKey()
	for _, text := range []string{a + b, "# old\n" + a + "# new\n" + b, strings.TrimSpace(a) + b, a + "\ufeff" + strings.ReplaceAll(b, "\n", "\r\n")} {
		if keys, err := ParseCellPublicKeys([]byte(text)); err != nil || len(keys) != 2 || !keys[0].Equal(first) || !keys[1].Equal(second) {
			t.Errorf("%q: got %d keys, %v", text, len(keys), err)
		}
	}
	for text, want := range map[string]string{"": "no PEM block", a + b[:50]: "key 2", a[:50] + "\n" + b: "key 1"} {
		if _, err := ParseCellPublicKeys([]byte(text)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want %s", text, err, want)
		}
	}
}
