package main

import (
	"io"
	"net"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
)

// slowLink relays TCP connections to PostgreSQL and delays what clients send, as a network would.
type slowLink struct{ net.Listener }

func newSlowLink(to *pgconn.Config, delay time.Duration) (slowLink, error) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return slowLink{}, err
	}
	network, address := pgconn.NetworkAddress(to.Host, to.Port)
	go func() {
		for client, err := l.Accept(); err == nil; client, err = l.Accept() {
			go relayLate(client, network, address, delay)
		}
	}()
	return slowLink{l}, nil
}

func (l slowLink) port() int { return l.Addr().(*net.TCPAddr).Port }

// relayLate ends both connections at any error, which the client then reports.
func relayLate(client net.Conn, network, address string, delay time.Duration) {
	defer client.Close()
	server, err := net.Dial(network, address)
	if err != nil {
		return
	}
	defer server.Close()
	go func() {
		defer client.Close()
		_, _ = io.Copy(client, server)
	}()
	buf := make([]byte, 1<<20) // a whole statement, so that it is delayed once
	for {
		n, err := client.Read(buf)
		if err != nil {
			return
		}
		time.Sleep(delay)
		if _, err := server.Write(buf[:n]); err != nil {
			return
		}
	}
}
