//go:build system

package e2e

import (
	"bytes"
	"compress/gzip"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/client/control"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/stack"
)

func TestAGzipBodyIsBilledByItsInflatedSize(t *testing.T) {
	t.Parallel()
	ctx, f := t.Context(), startFleet(t, 1, stack.Options{})
	gateway, operatorKey := "http://"+f.gateways[0].Addr, "qa_"+uuid.NewString()
	_, err := f.db.Exec(ctx, "SELECT queengate.issue_operator_key('billing', sha256($1), 'billing0', '{usage}')", []byte(operatorKey))
	noError(t, err)
	api, err := control.New(control.Options{URL: gateway, Key: operatorKey})
	noError(t, err)

	body := `{"items":[{"queue":"q","payload":1}]}` + strings.Repeat(" ", 1<<20)
	var packed bytes.Buffer
	z := gzip.NewWriter(&packed)
	_, _ = io.WriteString(z, body)
	noError(t, z.Close())
	req, err := http.NewRequestWithContext(ctx, "POST", gateway+"/api/v1/push", &packed)
	noError(t, err)
	req.Header.Set("Authorization", "Bearer "+f.key)
	req.Header.Set("Content-Encoding", "gzip")
	resp, err := f.client.Do(req)
	noError(t, err)
	if resp.Body.Close(); resp.StatusCode != 201 {
		t.Fatalf("the push got %d", resp.StatusCode)
	}

	var got usageTotals
	testkit.Eventually(t, time.Minute, "the push to be reported", func() bool {
		rows, _ := control.Collect(api.Usage(ctx, nil))
		got = sumUsage(rows)
		return got.stored == 1 && got.bytesIn > 0
	})
	if got.bytesIn != int64(len(body)) {
		t.Errorf("billed %d bytes, want %d", got.bytesIn, len(body))
	}
}
