package main

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"net"
	"net/http"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/queengate/queengate/internal/protocol/kafkawire"
)

// floodVariable makes the bench send a flood.
const floodVariable = "QUEENGATE_BENCH_FLOOD"

// flood is a client with a retry loop that never pauses. It uses TLS, and reconnects whenever a connection ends.
type flood struct {
	Addr, CA, Key string
	Client        string // "net/http", "kafka", or "" for the bench's own
	Conns         int
	Bytes         int  // of the payload, if it is not a small one
	Identical     bool // all requests have the same body
	Reconnect     bool // each request has a connection of its own
}

// floodCounts reads what a flood prints: a byte per accepted push, and one per hundred refusals.
type floodCounts struct{ accepted, refused int }

// Write implements io.Writer.
func (c *floodCounts) Write(p []byte) (int, error) {
	accepted := bytes.Count(p, []byte("+"))
	c.accepted, c.refused = c.accepted+accepted, c.refused+100*(len(p)-accepted)
	return len(p), nil
}

// send runs until the process is killed.
func (f *flood) send() error {
	config, err := trusting(f.CA)
	if err != nil {
		return err
	}
	t := &target{addr: f.Addr, tls: config, head: "Host: " + f.Addr + "\r\nAuthorization: Bearer " + f.Key + "\r\n"}
	t.from = &net.TCPAddr{IP: net.IPv4(127, 0, 0, 2)} // tenants do not share an address
	var serial, refused atomic.Int64
	count := func(accepted bool) {
		if accepted {
			fmt.Print("+")
		} else if refused.Add(1)%100 == 0 {
			fmt.Print("-")
		}
	}
	payload := randomText(max(f.Bytes, 200))
	body := []byte(`{"items":[{"queue":"flood","payload":"` + serialMark + payload + `"}]}`)
	// vary changes a request in place, so that large ones cost the sender little.
	vary := func(request []byte, at int) []byte {
		if !f.Identical {
			copy(request[at:], fmt.Sprintf("%06d", serial.Add(1)%1e6))
		}
		return request
	}
	standard := &http.Client{Transport: &http.Transport{TLSClientConfig: config, DialContext: (&net.Dialer{LocalAddr: t.from}).DialContext, MaxIdleConnsPerHost: f.Conns}}
	return workers(f.Conns, func(int) error {
		request := t.post("/api/v1/push", body)
		at := bytes.Index(request, []byte(serialMark))
		for f.Client == "net/http" {
			count(f.post(standard, vary(request, at)[len(request)-len(body):]))
		}
		for {
			c, err := t.dial()
			if err != nil {
				continue
			}
			for err == nil && f.Client == "kafka" {
				err = f.produce(c, []byte(payload), count)
			}
			for err == nil {
				var status int
				if status, _, err = c.do(vary(request, at)); err == nil {
					count(status == http.StatusCreated)
				}
				if f.Reconnect {
					break
				}
			}
			c.Close()
		}
	})
}

// post reports whether a push with net/http was accepted.
func (f *flood) post(c *http.Client, body []byte) bool {
	r, err := http.NewRequest(http.MethodPost, "https://"+f.Addr+"/api/v1/push", bytes.NewReader(body))
	if err != nil {
		return false
	}
	r.Header.Set("Authorization", "Bearer "+f.Key)
	resp, err := c.Do(r)
	if err != nil {
		return false
	}
	defer resp.Body.Close()
	_, err = io.Copy(io.Discard, resp.Body)
	return err == nil && resp.StatusCode == http.StatusCreated
}

// produce logs in, and repeats a Produce request until the connection ends. Its timeout is zero, so the gateway cannot hold it
// until the rate allows it.
func (f *flood) produce(c *conn, value []byte, count func(accepted bool)) error {
	record := kmsg.Record{Value: value}
	record.Length = int32(len(record.AppendTo(nil)) - 1)
	batch := kmsg.RecordBatch{Magic: 2, ProducerID: -1, NumRecords: 1, Records: record.AppendTo(nil)}
	batch.Length = int32(kafkawire.BatchHeaderBytes - kafkawire.BatchLengthEnd + len(batch.Records))
	batch.CRC = int32(crc32.Checksum(batch.AppendTo(nil)[kafkawire.BatchCRCEnd:], kafkawire.Castagnoli))
	frame := func(req kmsg.Request) []byte { return new(kmsg.RequestFormatter).AppendRequest(nil, req, 0) }
	request := frame(&kmsg.ProduceRequest{Version: 8, Acks: -1, Topics: []kmsg.ProduceRequestTopic{
		{Topic: "flood", Partitions: []kmsg.ProduceRequestTopicPartition{{Records: batch.AppendTo(nil)}}},
	}})
	err := errors.Join(
		callKafka(c, frame(&kmsg.SASLHandshakeRequest{Version: 1, Mechanism: "PLAIN"}), &kmsg.SASLHandshakeResponse{Version: 1}),
		callKafka(c, frame(&kmsg.SASLAuthenticateRequest{SASLAuthBytes: []byte("\x00any\x00" + f.Key)}), &kmsg.SASLAuthenticateResponse{}),
	)
	for err == nil {
		resp := kmsg.ProduceResponse{Version: 8}
		if err = callKafka(c, request, &resp); err == nil {
			count(resp.Topics[0].Partitions[0].ErrorCode == 0)
		}
	}
	return err
}

// callKafka sends a request whose response header has no tagged fields.
func callKafka(c *conn, request []byte, resp kmsg.Response) error {
	var header [8]byte // size and correlation id
	if _, err := c.Write(request); err != nil {
		return err
	}
	if _, err := io.ReadFull(c, header[:]); err != nil {
		return err
	}
	body := make([]byte, binary.BigEndian.Uint32(header[:])-4)
	if _, err := io.ReadFull(c, body); err != nil {
		return err
	}
	return resp.ReadFrom(body)
}
