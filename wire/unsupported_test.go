package wire

import (
	"strings"
	"testing"
)

func TestBinaryBodiesAreRefusedWithTheirCause(t *testing.T) {
	t.Parallel()
	_, transaction := ScanTransaction([]byte("QTB1\x00\x02\x00\x00\x00{}"))
	push := ScanPush([]byte("QPB1\x00\x00\x00\x00\x00"), func(int, PushItem) error { return nil })
	for _, err := range []error{push, transaction} {
		if err == nil || !strings.Contains(err.Error(), "binary_push") {
			t.Errorf("got %v, want an error that names the SDK's option", err)
		}
	}
}
