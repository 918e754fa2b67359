package tls

import (
	"crypto/tls"
	"crypto/x509"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/prometheus/common/expfmt"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// newPair writes a self-signed pair that was issued 60 days ago.
func newPair(t *testing.T, name string, daysLeft int) *Files {
	l := &Local{dir: t.TempDir()}
	must(l.issue("pair", nil, &x509.Certificate{
		DNSNames: []string{name}, NotBefore: time.Now().AddDate(0, 0, -60), NotAfter: time.Now().AddDate(0, 0, daysLeft),
	}))
	return must(OpenFiles(quiet, l.file("pair", ".pem"), l.file("pair", ".key"), time.Now))
}

func TestFilesAreSelectedByServerName(t *testing.T) {
	t.Parallel()
	s := &Sources{Files: []*Files{
		newPair(t, "default.example", 30), newPair(t, "*.a.example", 30), newPair(t, "x.a.example", 3), newPair(t, "expired.a.example", -1),
	}}
	for name, want := range map[string]int{"": 0, "other.example": 0, "y.x.a.example": 0, "y.a.example": 1, "X.A.example": 2, "expired.a.example": 1} {
		got := must(handshake(s.Config(), &tls.Config{ServerName: name, InsecureSkipVerify: true})).PeerCertificates[0]
		if !got.Equal(s.Files[want].current().Leaf) {
			t.Errorf("%q: got %v, want pair %d", name, got.DNSNames, want)
		}
	}
	metrics := string(must(testutil.CollectAndFormat(s, expfmt.TypeTextPlain, "queengate_tls_certificates")))
	if !strings.Contains(metrics, `{kind="file",state="expiring"} 2`) {
		t.Errorf("want two expiring certificates:\n%s", metrics)
	}
}

func TestByteOrderMarksHideNoPEMBlock(t *testing.T) {
	t.Parallel()
	f := newPair(t, "a.example", 30)
	for _, file := range []string{f.cert, f.key} {
		text := "\uFEFF" + strings.ReplaceAll(string(must(os.ReadFile(file))), "\n", "\r\n")
		must(0, os.WriteFile(file, []byte(text+text), 0o600))
	}
	if n := len(must(OpenFiles(quiet, f.cert, f.key, time.Now)).current().Certificate); n != 2 {
		t.Errorf("got a chain of %d, want 2", n)
	}
}

func TestLocalCertificatesNameTheClusterWithoutAWildcard(t *testing.T) {
	t.Parallel()
	l := must(OpenLocal(quiet, t.TempDir(), time.Now))
	state := must(handshake(l.Config(), &tls.Config{ServerName: "Orders.localhost", RootCAs: trust(t, l.CAFile())}))
	if got := state.PeerCertificates[0].DNSNames; !slices.Equal(got, []string{"orders.localhost"}) {
		t.Errorf("got %v", got)
	}
}

func TestOnlyAEADSuitesAreAccepted(t *testing.T) {
	t.Parallel()
	server := newPair(t, "a.example", 30).Config()
	for _, suite := range append(tls.CipherSuites(), tls.InsecureCipherSuites()...) {
		if !strings.Contains(suite.Name, "ECDSA") {
			continue
		}
		_, err := handshake(server, &tls.Config{InsecureSkipVerify: true, MaxVersion: tls.VersionTLS12, CipherSuites: []uint16{suite.ID}})
		if aead := strings.Contains(suite.Name, "GCM") || strings.Contains(suite.Name, "POLY1305"); aead != (err == nil) {
			t.Errorf("%s: got %v", suite.Name, err)
		}
	}
}
