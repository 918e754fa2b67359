// Package textfile reads settings, keys and secrets from files as editors and shells save them.
package textfile

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"regexp"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// maxBytes is far above any settings file or bundle of certificates.
const maxBytes = 4 << 20

// Concatenated PEM files each bring their byte order mark, and a PEM reader would silently skip the block beside it.
var markBesidePEM = regexp.MustCompile("\ufeff*(-----BEGIN|-----END [A-Z0-9 ]+-----)\ufeff*")

// Read returns the contents of a file without a leading byte order mark. UTF-16 with such a mark, which Windows PowerShell
// writes, is converted to UTF-8. All else stays as it is, since a secret may be any bytes.
func Read(name string) ([]byte, error) {
	f, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	saved, err := io.ReadAll(io.LimitReader(f, maxBytes+1))
	if err != nil {
		return nil, err
	}
	if len(saved) > maxBytes {
		return nil, fmt.Errorf("%s is larger than %d MiB", name, maxBytes>>20)
	}
	text, _, err := transform.Bytes(unicode.BOMOverride(transform.Nop), saved)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	// The decoder reports half a character only by writing U+FFFD, which would become part of the last value.
	if replacement := []byte("\ufffd"); bytes.HasSuffix(text, replacement) && !bytes.HasSuffix(saved, replacement) {
		return nil, fmt.Errorf("%s begins as UTF-16 but ends in an incomplete character: save it as UTF-8", name)
	}
	return markBesidePEM.ReplaceAll(text, []byte("$1")), nil
}
