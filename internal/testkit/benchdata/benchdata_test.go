package benchdata

import (
	"bytes"
	"encoding/json"
	"testing"
)

func TestOrderIsValidJSONOfTheExactSize(t *testing.T) {
	t.Parallel()
	for size := MinSize; size < 1500; size++ {
		b := Order(size, size)
		if len(b) != size || !json.Valid(b) || bytes.ContainsAny(b, `'\`) {
			t.Fatalf("size %d: got %d bytes: %s", size, len(b), b)
		}
		if !bytes.Equal(b, Order(size, size)) || bytes.Equal(b, Order(size+1, size)) {
			t.Fatalf("size %d: the seed does not determine the payload", size)
		}
	}
}
