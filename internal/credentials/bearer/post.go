package bearer

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"strconv"
	"strings"
	"syscall"
)

// CheckURL refuses a URL that the Fetcher could never reach. It does no I/O: host names are checked on every connection.
func (f *Fetcher) CheckURL(address string) error {
	u, err := url.Parse(address)
	if err != nil || u.Hostname() == "" || u.Scheme != "https" && (u.Scheme != "http" || len(f.networks) == 0) {
		return errors.New("expected a URL that begins with https://")
	}
	if u.User != nil || u.Fragment != "" || strings.Contains(address, " ") {
		return errors.New("must not contain a user name, password, fragment or space")
	}
	if port, err := strconv.ParseUint(u.Port(), 10, 16); u.Port() != "" && (err != nil || port == 0) {
		return errors.New("expected a port from 1 to 65535")
	}
	if ip, err := netip.ParseAddr(u.Hostname()); err == nil {
		return f.admit(ip, u.Scheme == "https")
	}
	return nil
}

// Post sends a body and returns the response's status and headers, without reading further. Its errors can be shown to
// whoever supplied the address: they name no resolver or internal address, and quote nothing that the peer sent.
func (f *Fetcher) Post(ctx context.Context, address string, header http.Header, body []byte) (int, http.Header, error) {
	client, err := f.clientFor(address)
	if err != nil {
		return 0, nil, err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, address, bytes.NewReader(body))
	if err != nil {
		return 0, nil, redact(err)
	}
	req.Header = header
	resp, err := client.Do(req)
	if err != nil {
		return 0, nil, redact(err)
	}
	defer resp.Body.Close()
	return resp.StatusCode, resp.Header, nil
}

const maxCauseBytes = 300

// PublicCause describes a failed fetch of keys to whoever supplied the address, like the errors of Post. It is "" for nil.
func PublicCause(err error) string {
	if err == nil {
		return ""
	}
	if _, ok := errors.AsType[*url.Error](err); ok {
		return redact(err).Error()
	}
	cause := strings.ReplaceAll(strings.TrimPrefix(err.Error(), fetchStep), "\n", "; ")
	return strings.ToValidUTF8(cause[:min(len(cause), maxCauseBytes)], "")
}

func redact(err error) error {
	for _, known := range []error{errNotPublic, errNeedsHTTPS, syscall.ECONNREFUSED, syscall.ECONNRESET, http.ErrSchemeMismatch, context.Canceled} {
		if errors.Is(err, known) {
			return known
		}
	}
	if _, ok := errors.AsType[*net.DNSError](err); ok {
		return errors.New("cannot resolve the host name")
	}
	if _, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		return errors.New("the TLS certificate is expired, untrusted or for another name")
	}
	if e, ok := errors.AsType[net.Error](err); ok && e.Timeout() {
		return errors.New("timed out")
	}
	return errors.New("no valid HTTP response")
}
