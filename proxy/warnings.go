package proxy

import (
	"bytes"

	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/proxy/internal/capacity"
	"github.com/queengate/queengate/proxy/internal/upstream"
	"github.com/queengate/queengate/wire"
)

var warningHeader = []byte(wire.HeaderWarning)

// checkIgnoredInput checks the request as the client sent it, which no broker sees. buffer is nil without a body.
func (ex *exchange) checkIgnoredInput(h *fasthttp.RequestHeader, buffer *capacity.Buffer) *wire.Error {
	var body []byte
	if buffer != nil {
		body = buffer.Bytes
	}
	_, query, _ := bytes.Cut(h.RequestURI(), []byte{'?'})
	return wire.AsError(ex.parser.CheckRequest(ex.route, h.RawHeaders(), query, body))
}

// addBrokerWarnings keeps a broker's warnings for the client's response, which may come only after a long poll.
func (ex *exchange) addBrokerWarnings(a *upstream.Response) {
	if value := a.HTTP.Header.PeekCanonical(warningHeader); len(value) > 0 {
		ex.parser.Warn(wire.ParseWarnings(string(value))...)
	}
}

// Links to the manual are paths, which clients resolve against the address that they used: the Host header is untrusted.
// Only a gateway with a mount at manualPath adds them.
const (
	manualPath   = "/docs/"
	docsMember   = `,"docs":"/docs/reference/errors#`
	warningsLink = `</docs/reference/warnings>; rel="help"`
)

var codeMember = []byte(`,"code":"`)

// linkError adds the member "docs" to an error body that a broker or a mount wrote.
func (g *Gateway) linkError(r *fasthttp.Response) {
	if r.StatusCode() < fasthttp.StatusBadRequest {
		return
	}
	// The last match is the error's own code: wire.Error.AppendJSON puts a route's members, which may hold user data, first.
	if at := bytes.LastIndex(r.Body(), codeMember); at >= 0 {
		code, _, _ := bytes.Cut(r.Body()[at+len(codeMember):], []byte{'"'})
		g.linkCode(r, wire.Code(code))
	}
}

// linkCode adds the member "docs" for a known code. It edits the response's pooled buffer, so that a flood of refusals allocates
// nothing for it.
func (g *Gateway) linkCode(r *fasthttp.Response, code wire.Code) {
	object, hadNewline := bytes.CutSuffix(r.Body(), []byte{'\n'})
	linked, isObject := bytes.CutSuffix(object, []byte{'}'})
	if !g.servesManual || !isObject || code.Text() == "" {
		return
	}
	linked = append(linked, docsMember...)
	linked = append(linked, code...)
	linked = append(linked, `"}`...)
	if hadNewline {
		linked = append(linked, '\n')
	}
	r.SwapBody(linked)
}

// linkWarnings adds a Link header to a response that has warnings.
func (g *Gateway) linkWarnings(h *fasthttp.ResponseHeader, ex *exchange) {
	if g.servesManual && len(ex.parser.Warnings()) > 0 {
		h.Set(fasthttp.HeaderLink, warningsLink)
	}
}
