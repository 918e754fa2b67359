package meter

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"sync/atomic"
	"time"

	"github.com/google/uuid"
	"golang.org/x/sys/unix"

	"github.com/queengate/queengate/internal/datadir"
)

// A batch is an array of records, little-endian, unused ones all zero. A record never crosses a disk sector, so a power
// cut leaves its old or its new counters.
//
//	 0 cluster    32 Unix minute    40 operation, padded with NUL    56 nine counters of 8 bytes
//	16 key        36 month          52 CRC-32 of bytes 0 to 51
const (
	labelsSize   = 52
	countersAt   = 56
	recordSize   = 128
	batchRecords = 2048
	batchSize    = batchRecords * recordSize

	batchName = "%012d.%s" // sequence and gateway
)

// batch is one file of the journal, mapped into memory. Without a path it is in memory only.
type batch struct {
	gateway  string
	sequence int64
	path     string
	data     []byte
	dirty    atomic.Bool // changed since the last sync
}

// createFile writes the whole file first, so that a full disk is usually an error here and not a fault on a later store.
func (b *batch) createFile(dir string) error {
	if os.Mkdir(dir, 0o700) == nil { // the disk was full at startup
		if err := datadir.SyncDir(filepath.Dir(dir)); err != nil {
			return err
		}
	}
	path := filepath.Join(dir, fmt.Sprintf(batchName, b.sequence, b.gateway))
	err := os.WriteFile(path, make([]byte, batchSize), 0o600)
	if err == nil {
		err = b.mapFile(path)
	}
	if err != nil {
		_ = os.Remove(path) // it holds no usage
	}
	return err
}

// mapFile writes nothing, so it works on a full disk. If a crash left the file short, reading past its end faults.
func (b *batch) mapFile(path string) error {
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	if b.data, err = unix.Mmap(int(f.Fd()), 0, batchSize, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED); err != nil {
		return fmt.Errorf("map %s: %w", path, err)
	}
	b.path = path
	return nil
}

// tryAccess runs access, which reads or writes a mapping, and reports whether it finished without a fault. The kernel
// raises SIGBUS when it cannot provide a page: on an I/O error, past the end of a file, or when a full copy-on-write file
// system has no block for a store.
func tryAccess(access func()) (ok bool) {
	previous := debug.SetPanicOnFault(true)
	defer func() {
		debug.SetPanicOnFault(previous)
		if ok {
			return
		}
		cause := recover()
		if _, fault := cause.(interface{ Addr() uintptr }); !fault {
			panic(cause)
		}
	}()
	access()
	return true
}

func (b *batch) sync() error { return unix.Msync(b.data, unix.MS_SYNC) }

func (b *batch) remove() error {
	if b.path == "" {
		return nil
	}
	return errors.Join(unix.Munmap(b.data), os.Remove(b.path))
}

// labels is the encoded start of a record, which identifies it within a batch.
type labels [labelsSize]byte

func (u *Usage) labels() (l labels) {
	copy(l[0:], u.Cluster[:])
	copy(l[16:], u.Key[:])
	binary.LittleEndian.PutUint32(l[32:], uint32(u.At.Unix()/60))
	binary.LittleEndian.PutUint32(l[36:], uint32(u.Month))
	copy(l[40:], u.Op)
	return l
}

// start labels record i and returns its counters.
func (b *batch) start(i int, l *labels) []byte {
	r := b.data[i*recordSize:][:recordSize]
	copy(r, l[:])
	binary.LittleEndian.PutUint32(r[labelsSize:], crc32.ChecksumIEEE(r[:labelsSize]))
	return r[countersAt:]
}

// amounts are what is still to be added to a record's counters, in the order of the columns of queengate.usage.
type amounts [9]int64

func (u *Usage) amounts() amounts {
	return amounts{u.Requests, u.Refusals, u.Stored, u.Unconfirmed, u.Delivered, u.Quota, u.BytesIn, u.BytesOut, u.Retained}
}

// moveTo clears each amount once it is stored, so that a retry after a fault counts nothing twice.
func (a *amounts) moveTo(counters []byte) {
	const retained = len(a) - 1
	for i := range retained {
		binary.LittleEndian.PutUint64(counters, binary.LittleEndian.Uint64(counters)+uint64(a[i]))
		a[i], counters = 0, counters[8:]
	}
	binary.LittleEndian.PutUint64(counters, max(binary.LittleEndian.Uint64(counters), uint64(a[retained])))
}

// record is the form that queengate.add_usage takes.
type record struct {
	Cluster  uuid.UUID `json:"cluster"`
	Key      uuid.UUID `json:"key"`
	Op       string    `json:"op"`
	Minute   time.Time `json:"minute"`
	Month    string    `json:"month,omitempty"`
	Counters [9]uint64 `json:"n"`
}

// maxCounter is more than a minute can hold. A damaged counter above it could overflow a sum and block the journal.
const maxCounter = 1 << 50

// records returns the batch's usage, and counts the records that are damaged and the pages that cannot be read.
func (b *batch) records() (all []record, damaged, unreadable int) {
	data, page := make([]byte, batchSize), min(os.Getpagesize(), batchSize)
	for at := 0; at < batchSize; at += page {
		if !tryAccess(func() { copy(data[at:at+page], b.data[at:]) }) {
			unreadable++
		}
	}
	for raw := range slices.Chunk(data, recordSize) {
		var r record
		for i := range r.Counters {
			r.Counters[i] = binary.LittleEndian.Uint64(raw[countersAt+8*i:])
		}
		switch largest := slices.Max(r.Counters[:]); {
		case largest == 0:
			continue
		case largest > maxCounter || binary.LittleEndian.Uint32(raw[labelsSize:]) != crc32.ChecksumIEEE(raw[:labelsSize]):
			damaged++
			continue
		}
		r.Cluster, r.Key, r.Op = uuid.UUID(raw[0:]), uuid.UUID(raw[16:]), string(bytes.TrimRight(raw[40:labelsSize], "\x00"))
		r.Minute = time.Unix(60*int64(binary.LittleEndian.Uint32(raw[32:])), 0).UTC()
		if m := Month(binary.LittleEndian.Uint32(raw[36:])); m != 0 {
			r.Month = m.first().Format(time.DateOnly)
		}
		all = append(all, r)
	}
	return all, damaged, unreadable
}
