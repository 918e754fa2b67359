package plans

import (
	"bytes"
	"encoding/gob"
	"strings"
	"testing"
)

func TestDocumentIsEncodedExactlyAsGobDoes(t *testing.T) {
	t.Parallel()
	for _, n := range []int{0, 1, 127, 128, 255, 256, 1 << 16} {
		text := strings.Repeat("x", n)
		d := document{Origin: text, Synced: noon, Seq: int64(n), Rows: rawRows{text: {text: []byte(text)}}}
		var want bytes.Buffer
		if err := gob.NewEncoder(&want).Encode(d); err != nil {
			t.Fatal(err)
		}
		if got, err := d.appendGob(nil, 0); err != nil || !bytes.Equal(got, want.Bytes()) {
			t.Errorf("with fields of %d bytes: got %.300x and %v, want %.300x", n, got, err, want.Bytes())
		}
	}
}
