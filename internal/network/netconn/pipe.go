package netconn

import (
	"bytes"
	"io"
	"net"
	"os"
	"sync"
	"syscall"
	"time"

	"github.com/queengate/queengate/internal/poison"
)

// pipeCapacity is the most that one direction of a Pipe holds. Beyond it, writes wait.
const pipeCapacity = 64 << 10

// Pipe is one end of a connection within this process. It behaves like a socket, with buffering, deadlines, half-close and
// WatchSocket, but makes no system call and needs no descriptor. An empty pipe holds no buffer. Safe for concurrent use.
type Pipe struct{ in, out *pipeBuffer }

// newPipe returns both ends of a connection.
func newPipe() (a, b *Pipe) {
	var both [2]pipeBuffer
	for i := range both {
		both[i].changed.L = &both[i].mu
	}
	return &Pipe{&both[0], &both[1]}, &Pipe{&both[1], &both[0]}
}

// PipeOf returns the Pipe below any wrappers that have a NetConn method, or nil.
func PipeOf(c net.Conn) *Pipe {
	p, _ := unwrap[*Pipe](c)
	return p
}

// pipeBuffer is one direction of a Pipe.
type pipeBuffer struct {
	mu      sync.Mutex // guards the fields below
	changed sync.Cond
	unread  *bytes.Buffer // nil if empty

	writerClosed, readerClosed  bool
	readDeadline, writeDeadline pipeDeadline

	watcher    *Watcher // of the reading end
	watchInput bool
}

var pipeBuffers = sync.Pool{New: func() any { return new(bytes.Buffer) }}

// Read implements net.Conn.
func (p *Pipe) Read(dst []byte) (int, error) {
	b := p.in
	b.mu.Lock()
	defer b.mu.Unlock()
	for {
		switch {
		case b.readerClosed:
			return 0, net.ErrClosed
		case b.readDeadline.expired:
			return 0, os.ErrDeadlineExceeded
		case b.unread != nil:
			buffered := b.unread.Bytes()
			n, err := b.unread.Read(dst)
			poison.Bytes(buffered[:n])
			if b.unread.Len() == 0 {
				pipeBuffers.Put(b.unread)
				b.unread = nil
			}
			b.changed.Broadcast()
			return n, err
		case b.writerClosed:
			return 0, io.EOF
		}
		b.changed.Wait()
	}
}

// Write implements net.Conn.
func (p *Pipe) Write(src []byte) (n int, err error) {
	for n < len(src) && err == nil {
		var written int
		written, err = p.out.write(src[n:])
		n += written
	}
	return n, err
}

// write waits for room and appends as much of src as fits.
func (b *pipeBuffer) write(src []byte) (int, error) {
	b.mu.Lock()
	defer b.unlockAndNotify()
	for {
		switch {
		case b.writerClosed:
			return 0, net.ErrClosed
		case b.readerClosed:
			return 0, syscall.EPIPE
		case b.writeDeadline.expired:
			return 0, os.ErrDeadlineExceeded
		case b.unread == nil:
			b.unread = pipeBuffers.Get().(*bytes.Buffer)
		}
		if room := pipeCapacity - b.unread.Len(); room > 0 {
			return b.unread.Write(src[:min(room, len(src))])
		}
		b.changed.Wait()
	}
}

// unlockAndNotify wakes blocked calls, and fires the watcher if its event has happened.
func (b *pipeBuffer) unlockAndNotify() {
	var due *Watcher
	if b.writerClosed || b.readerClosed || b.watchInput && b.unread != nil {
		due, b.watcher = b.watcher, nil
	}
	b.mu.Unlock()
	b.changed.Broadcast()
	if due != nil {
		due.Fire()
	}
}

// watch replaces the pipe's watcher. A stopped one may stay, because firing it does nothing.
func (p *Pipe) watch(w *Watcher, input bool) {
	p.in.mu.Lock()
	p.in.watcher, p.in.watchInput = w, input
	p.in.unlockAndNotify()
}

// hungUp reports whether either end has closed the direction that this end reads.
func (p *Pipe) hungUp() bool {
	p.in.mu.Lock()
	defer p.in.mu.Unlock()
	return p.in.writerClosed || p.in.readerClosed
}

// Quiet reports whether the pipe is open and has nothing to read.
func (p *Pipe) Quiet() bool {
	p.in.mu.Lock()
	defer p.in.mu.Unlock()
	return p.in.unread == nil && !p.in.writerClosed && !p.in.readerClosed
}

// CloseWrite makes the peer read io.EOF after what has been written.
func (p *Pipe) CloseWrite() error {
	p.out.mu.Lock()
	p.out.writerClosed = true
	p.out.writeDeadline.clear()
	p.out.unlockAndNotify()
	return nil
}

// Close implements net.Conn. The peer can still read what was written.
func (p *Pipe) Close() error {
	p.in.mu.Lock()
	p.in.readerClosed, p.in.unread = true, nil
	p.in.readDeadline.clear()
	p.in.unlockAndNotify()
	return p.CloseWrite()
}

// pipeDeadline is a read or write deadline. Its buffer's mutex guards it.
type pipeDeadline struct {
	at      time.Time
	expired bool
	timer   *time.Timer
}

func (d *pipeDeadline) clear() {
	d.at, d.expired = time.Time{}, false
	if d.timer != nil {
		d.timer.Stop()
	}
}

// setDeadline moves one of the buffer's deadlines, unless its side is closed.
func (b *pipeBuffer) setDeadline(d *pipeDeadline, closed *bool, t time.Time) {
	b.mu.Lock()
	defer b.mu.Unlock()
	d.clear()
	if *closed || t.IsZero() {
		return
	}
	d.at = t
	switch left := time.Until(t); {
	case left <= 0:
		d.expired = true
		b.changed.Broadcast()
	case d.timer != nil:
		d.timer.Reset(left)
	default:
		d.timer = time.AfterFunc(left, func() {
			b.mu.Lock()
			defer b.mu.Unlock()
			d.expired = !d.at.IsZero() && time.Until(d.at) <= 0 // it may have been moved meanwhile
			b.changed.Broadcast()
		})
	}
}

// SetReadDeadline implements net.Conn.
func (p *Pipe) SetReadDeadline(t time.Time) error {
	p.in.setDeadline(&p.in.readDeadline, &p.in.readerClosed, t)
	return nil
}

// SetWriteDeadline implements net.Conn.
func (p *Pipe) SetWriteDeadline(t time.Time) error {
	p.out.setDeadline(&p.out.writeDeadline, &p.out.writerClosed, t)
	return nil
}

// SetDeadline implements net.Conn.
func (p *Pipe) SetDeadline(t time.Time) error {
	_ = p.SetReadDeadline(t) // it never fails
	return p.SetWriteDeadline(t)
}

var pipeAddr = &net.UnixAddr{Net: "pipe", Name: "in-process"}

// LocalAddr implements net.Conn.
func (*Pipe) LocalAddr() net.Addr { return pipeAddr }

// RemoteAddr implements net.Conn.
func (*Pipe) RemoteAddr() net.Addr { return pipeAddr }
