// Package smtptest runs an SMTP server on loopback for tests.
package smtptest

import (
	"io"
	"mime/quotedprintable"
	"net"
	"net/mail"
	"strings"
	"sync"
	"testing"

	"github.com/emersion/go-smtp"
)

// Message is a received email with its body decoded.
type Message struct {
	To, Subject, Body string
	Header            mail.Header
}

// Hooks decide the server's replies, and may block. A nil hook accepts.
type Hooks struct {
	Sender    func() error
	Recipient func(address string) error
	// Confirm runs after the message is stored, as on a server that is slow to confirm.
	Confirm func(Message) error
}

// Reply returns the error with which a hook sends exactly this reply.
func Reply(code int, text string) error {
	return &smtp.SMTPError{Code: code, EnhancedCode: smtp.NoEnhancedCode, Message: text}
}

// Server accepts email without TLS or a login. It is safe for concurrent use.
type Server struct {
	Addr string

	mu    sync.Mutex
	hooks Hooks
	inbox []Message
}

// New starts a server that stops with the test.
func New(t testing.TB) *Server {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := &Server{Addr: ln.Addr().String()}
	server := smtp.NewServer(smtp.BackendFunc(func(*smtp.Conn) (smtp.Session, error) {
		s.mu.Lock()
		defer s.mu.Unlock()
		return &session{server: s, hooks: s.hooks}, nil
	}))
	go func() { _ = server.Serve(ln) }() // until it is closed
	t.Cleanup(func() { _ = server.Close() })
	return s
}

// Use sets the hooks of later connections.
func (s *Server) Use(hooks Hooks) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.hooks = hooks
}

// Take returns the messages that have arrived since the last call, oldest first.
func (s *Server) Take() (all []Message) {
	s.mu.Lock()
	defer s.mu.Unlock()
	all, s.inbox = s.inbox, nil
	return all
}

type session struct {
	server *Server
	hooks  Hooks
	to     string
}

func (*session) Reset()        {}
func (*session) Logout() error { return nil }

func (s *session) Mail(string, *smtp.MailOptions) error {
	if s.hooks.Sender == nil {
		return nil
	}
	return s.hooks.Sender()
}

func (s *session) Rcpt(to string, _ *smtp.RcptOptions) error {
	if s.to = to; s.hooks.Recipient == nil {
		return nil
	}
	return s.hooks.Recipient(to)
}

func (s *session) Data(r io.Reader) error {
	raw, err := mail.ReadMessage(r)
	if err != nil {
		return err
	}
	body, err := io.ReadAll(quotedprintable.NewReader(raw.Body))
	if err != nil {
		return err
	}
	m := Message{To: s.to, Subject: raw.Header.Get("Subject"), Body: strings.ReplaceAll(string(body), "\r\n", "\n"), Header: raw.Header}
	s.server.mu.Lock()
	s.server.inbox = append(s.server.inbox, m)
	s.server.mu.Unlock()
	if s.hooks.Confirm == nil {
		return nil
	}
	return s.hooks.Confirm(m)
}
