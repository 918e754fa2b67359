package recovery

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"time"
)

// call sends one request through HAProxy and decodes its response. A request with a body is a POST.
func (r *run) call(ctx context.Context, path string, body object, response any) error {
	method, data := http.MethodGet, new(bytes.Buffer)
	if body != nil {
		method = http.MethodPost
		if err := json.NewEncoder(data).Encode(body); err != nil {
			return err
		}
	}
	req, err := http.NewRequestWithContext(ctx, method, r.url+"/api/v1"+path, data)
	if err != nil {
		return err
	}
	req.Header = http.Header{"Authorization": {"Bearer " + r.key}, "Content-Type": {"application/json"}}
	res, err := r.http.Do(req)
	if err != nil {
		return err
	}
	defer res.Body.Close()
	text, err := io.ReadAll(res.Body)
	if err != nil {
		return err
	}
	if res.StatusCode >= http.StatusMultipleChoices {
		return fmt.Errorf("%s %s: status %d: %s", method, path, res.StatusCode, text)
	}
	return json.Unmarshal(text, response)
}

// push sends n jobs in one request. It does not retry, since that would hide refusals.
func (r *run) push(ctx context.Context, queue string, n int, length time.Duration) {
	ids, items := make([]int, n), make([]object, n)
	for i := range n {
		ids[i] = r.add(queue, length)
		padding := make([]byte, 256) // incompressible, so that a full disk soon refuses a write
		_, _ = rand.Read(padding)    // it never fails
		items[i] = object{"queue": queue, "transactionId": strconv.Itoa(ids[i]), "payload": object{"id": ids[i], "padding": padding}}
	}
	var results []struct{ Status string }
	if err := r.call(ctx, "/push", object{"items": items}, &results); err != nil {
		r.observe(refusedPushes)
		r.log.Print(err)
	}
	for i, result := range results {
		switch result.Status {
		case "queued", "duplicate": // a gateway may have repeated the request
		case "buffered":
			r.observe(bufferedPushes)
		default:
			r.observe(refusedPushes)
			continue
		}
		r.update(ids[i], func(j *job) { j.accepted = true })
	}
}

// produce pushes jobs at a fixed rate, however slow the responses are, until the load stops.
func (r *run) produce(ctx context.Context, queue string, perSecond int, length time.Duration) {
	r.every(time.Second/time.Duration(perSecond), func() {
		r.load.Go(func() { r.push(ctx, queue, 1, length) })
	})
}

// every calls f in the background until the load stops.
func (r *run) every(interval time.Duration, f func()) {
	r.load.Go(func() {
		for tick := time.Tick(interval); ; {
			select {
			case <-tick:
				f()
			case <-r.stopped:
				return
			}
		}
	})
}
