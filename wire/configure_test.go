package wire

import (
	"fmt"
	"testing"
)

func TestNoOptionIsADuplicateOfAnotherKey(t *testing.T) {
	t.Parallel()
	body := []byte(`{"queue":"q","mode":"merge","options":{}`)
	for i := range options {
		body = fmt.Appendf(body, `,%q:null`, options[i].name)
	}
	if _, err := ScanConfigure(append(body, '}')); err != nil {
		t.Error(err)
	}
}
