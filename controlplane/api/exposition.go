package control

import (
	"bufio"
	"encoding/binary"
	"fmt"
	"io"
	"strconv"
	"strings"

	"github.com/queengate/queengate/wire"
)

const (
	prometheusType = "text/plain; version=0.0.4"
	// maxExpositionBytes bounds the memory of one response. Its text is several times as long.
	maxExpositionBytes = 128 << 20
	// seriesBlockBytes is the size from which a table starts a new block, so that growing never copies much.
	seriesBlockBytes = 64 << 10
)

var (
	labelEscaper = strings.NewReplacer(`\`, `\\`, `"`, `\"`, "\n", `\n`)

	errTooManySeries = wire.Errorf(wire.Conflict,
		"the metrics need more than %d MiB of memory; scrape each cluster's own metrics instead", maxExpositionBytes>>20)
)

// exposition is a response in the Prometheus text format. That format groups series by metric and repeats their labels, so the
// text is never held in memory: it is written from tables, which have each set of labels once. The zero value is empty.
type exposition struct {
	tenants   map[string]string // by cluster; if it is set, every series gets the label tenant
	tables    []*seriesTable
	heldBytes int
	textBytes int
}

// family describes a metric.
type family struct{ name, kind, help string }

func (f family) header() string {
	return fmt.Sprintf("# HELP %s %s\n# TYPE %[1]s %[3]s\n", f.name, f.help, f.kind)
}

// seriesTable has the series of metrics that share their labels.
type seriesTable struct {
	of       *exposition
	families []family
	blocks   [][]byte // of rows: the length of the labels, the labels, and a varint for each family
	labels   []byte   // reused by add
}

// table adds metrics to the response. They are left out unless the table gets a row.
func (e *exposition) table(families ...family) *seriesTable {
	t := &seriesTable{of: e, families: families}
	e.tables = append(e.tables, t)
	return t
}

// check fails if rows were dropped because the response is too large.
func (e *exposition) check() error {
	if e.heldBytes > maxExpositionBytes {
		return errTooManySeries
	}
	return nil
}

// add adds a series to each of the table's metrics. labels alternates between names and values.
func (t *seriesTable) add(cluster string, labels []string, values ...int64) {
	e := t.of
	if e.check() != nil {
		return
	}
	if len(t.blocks) == 0 {
		for _, f := range t.families {
			e.textBytes += len(f.header())
		}
	}
	if len(t.blocks) == 0 || len(t.blocks[len(t.blocks)-1]) >= seriesBlockBytes {
		t.blocks = append(t.blocks, nil)
	}
	t.labels = appendLabels(t.labels[:0], cluster, labels)
	if e.tenants != nil {
		t.labels = append(t.labels, `",tenant="`...)
		t.labels = append(t.labels, e.tenants[cluster]...)
	}

	last := &t.blocks[len(t.blocks)-1]
	block := binary.AppendUvarint(*last, uint64(len(t.labels)))
	block = append(block, t.labels...)
	var line [256]byte
	for i, f := range t.families {
		block = binary.AppendVarint(block, values[i])
		e.textBytes += len(appendSample(line[:0], f.name, t.labels, values[i]))
	}
	e.heldBytes += cap(block) - cap(*last)
	*last = block
}

// appendLabels leaves out the text before the cluster's slug and after the last value, which is the same in every series.
func appendLabels(text []byte, cluster string, labels []string) []byte {
	text = append(text, cluster...) // a slug needs no escaping
	for i := 0; i < len(labels); i += 2 {
		text = append(text, `",`...)
		text = append(text, labels[i]...)
		text = append(text, `="`...)
		text = append(text, labelEscaper.Replace(labels[i+1])...)
	}
	return text
}

func appendSample(text []byte, name string, labels []byte, value int64) []byte {
	text = append(text, name...)
	text = append(text, `{cluster="`...)
	text = append(text, labels...)
	text = append(text, `"} `...)
	text = strconv.AppendInt(text, value, 10)
	return append(text, '\n')
}

// writeText writes the textBytes of the response.
func (e *exposition) writeText(w io.Writer) error {
	out := bufio.NewWriterSize(w, seriesBlockBytes)
	for _, t := range e.tables {
		for i := range t.families {
			if err := t.writeFamily(out, i); err != nil {
				return err
			}
		}
	}
	return out.Flush()
}

func (t *seriesTable) writeFamily(out *bufio.Writer, column int) error {
	if len(t.blocks) == 0 {
		return nil
	}
	f := t.families[column]
	if _, err := out.WriteString(f.header()); err != nil {
		return err
	}
	values := make([]int64, len(t.families))
	for _, block := range t.blocks {
		for len(block) > 0 {
			var labels []byte
			labels, block = readRow(block, values)
			if _, err := out.Write(appendSample(out.AvailableBuffer(), f.name, labels, values[column])); err != nil {
				return err
			}
		}
	}
	return nil
}

// readRow fills values from the first row of a block.
func readRow(block []byte, values []int64) (labels, rest []byte) {
	size, n := binary.Uvarint(block)
	end := n + int(size)
	labels, rest = block[n:end], block[end:]
	for i := range values {
		values[i], n = binary.Varint(rest)
		rest = rest[n:]
	}
	return labels, rest
}
