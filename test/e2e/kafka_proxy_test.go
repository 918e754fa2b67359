//go:build system

package e2e

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"net"
	"net/netip"
	"reflect"
	"slices"
	"sync"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// kafkaProxy passes a client's requests to the gateway one by one, and can apply a fault to the next request of a kind.
type kafkaProxy struct {
	k       *kafkaCluster
	addr    string
	faults  sync.Map // kmsg.Key → kafkaFault
	clients sync.Map // *net.TCPConn that has carried a Produce → nil
}

// kafkaExchange is a request that the proxy has read.
type kafkaExchange struct {
	client, server net.Conn
	request        []byte
}

// A kafkaFault returns the response for the client, or nil to close the connection.
type kafkaFault func(kafkaExchange) []byte

func (k *kafkaCluster) newProxy() *kafkaProxy {
	ln, err := new(net.ListenConfig).Listen(k.ctx, "tcp", "127.0.0.1:0")
	k.ok(err)
	p := &kafkaProxy{k: k, addr: ln.Addr().String()}
	var serving sync.WaitGroup
	serving.Go(func() {
		for client, err := ln.Accept(); err == nil; client, err = ln.Accept() {
			serving.Go(func() { p.serve(client) })
		}
	})
	k.Cleanup(func() {
		_ = ln.Close()
		serving.Wait()
	})
	return p
}

func (p *kafkaProxy) serve(client net.Conn) {
	defer p.clients.Delete(client)
	defer client.Close()
	gateway := p.k.c.proc.Credentials.KafkaAddr
	server, err := new(net.Dialer).DialContext(p.k.ctx, "tcp", gateway)
	if err != nil {
		return
	}
	defer server.Close()
	defer context.AfterFunc(p.k.ctx, func() { _ = errors.Join(client.Close(), server.Close()) })()
	// Responses name the gateway by its host, followed by its port.
	encode := func(addr string) []byte {
		return binary.BigEndian.AppendUint32([]byte("127.0.0.1"), uint32(netip.MustParseAddrPort(addr).Port()))
	}
	for {
		x, handle := kafkaExchange{client: client, server: server}, kafkaFault(kafkaExchange.forward)
		if x.request, err = readKafkaFrame(client); err != nil {
			return
		}
		if x.key() == kmsg.Produce {
			p.clients.Store(client, nil)
		}
		if fault, ok := p.faults.LoadAndDelete(x.key()); ok {
			handle = fault.(kafkaFault)
		}
		response := handle(x)
		if response == nil {
			return
		}
		if _, err := client.Write(bytes.ReplaceAll(response, encode(gateway), encode(p.addr))); err != nil {
			return
		}
	}
}

// next applies a fault to the next request of a kind. The result reports whether the fault is over.
func (p *kafkaProxy) next(key kmsg.Key, fault kafkaFault) (over func() bool) {
	done := make(chan struct{}, 1)
	p.faults.Store(key, kafkaFault(func(x kafkaExchange) []byte {
		defer func() { done <- struct{}{} }()
		return fault(x)
	}))
	return func() bool { return len(done) > 0 }
}

func (x kafkaExchange) key() kmsg.Key { return kmsg.Key(binary.BigEndian.Uint16(x.request[4:])) }

// forward returns the gateway's response, or nil if the connection has ended.
func (x kafkaExchange) forward() []byte {
	if _, err := x.server.Write(x.request); err != nil {
		return nil
	}
	response, err := readKafkaFrame(x.server)
	if err != nil {
		return nil
	}
	return response
}

// logIn changes the key of the connection to the gateway, unless that has ended.
func (x kafkaExchange) logIn(key string) {
	for _, req := range []kmsg.Request{
		&kmsg.SASLHandshakeRequest{Version: 1, Mechanism: "PLAIN"}, &kmsg.SASLAuthenticateRequest{SASLAuthBytes: []byte("\x00any\x00" + key)},
	} {
		x.request = kmsg.NewRequestFormatter().AppendRequest(nil, req, 1)
		x.forward()
	}
}

// forwardRefused forwards a request that must fail. To save time, it removes the timeout of a Produce and the throttle time.
func (p *kafkaProxy) forwardRefused(x kafkaExchange) []byte {
	req := x.key().Request()
	req.SetVersion(int16(binary.BigEndian.Uint16(x.request[6:])))
	if x.key() == kmsg.Produce { // the timeout follows the client id, a null transactional id and acks
		clientID := max(0, int16(binary.BigEndian.Uint16(x.request[12:])))
		binary.BigEndian.PutUint32(x.request[18+clientID:], 1)
	}
	frame := x.forward()
	if frame == nil {
		p.k.Errorf("%s got no response", x.key().Name())
		return nil
	}
	resp, err := decodeKafkaResponse(req, frame)
	if err != nil || errorCodes(reflect.ValueOf(resp)) == nil {
		p.k.Errorf("%s was not refused: %+v, error %v", x.key().Name(), resp, err)
	}
	resp.(kmsg.SetThrottleResponse).SetThrottle(0)
	body := resp.AppendTo(nil)
	return slices.Concat(frame[:len(frame)-len(body)], body)
}
