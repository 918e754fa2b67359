// Package benchdata generates the message payloads that benchmarks send. Segments are compressed, so a repetitive
// payload overstates throughput and understates disk use; these compress about as well as application events do.
package benchdata

import (
	"fmt"
	"math/rand/v2"
	"strings"
)

// MinSize is the smallest size that Order accepts.
const MinSize = 240

var (
	events    = strings.Fields("created paid packed shipped delivered refunded cancelled")
	countries = strings.Fields("US DE GB FR JP BR IN CA AU NL SE ES IT PL MX KR")
	names     = strings.Fields("ada amir bea carlos chen dana elif emma hana ivan jon kofi lena mei noor omar priya sam tomas yuki")
	words     = strings.Fields(`after back before bell box building call code courier deliver desk door entrance evening floor fragile
		friday front garage gate gift invoice leave left locker monday neighbour noon office parcel please porch receipt ring second wrap`)
)

// Order returns a JSON order event of exactly size bytes, the same for the same seed. Its first member is "at", a
// 19-digit Unix time in nanoseconds, which a load generator may overwrite in place. Larger events have more order lines.
// The text contains no single quotes or backslashes.
func Order(seed, size int) []byte {
	if size < MinSize {
		panic(fmt.Sprintf("benchdata: size %d is below %d", size, MinSize))
	}
	r := rand.New(rand.NewPCG(uint64(seed), 1))
	pick := func(from []string) string { return from[r.IntN(len(from))] }

	b := fmt.Appendf(make([]byte, 0, size+16),
		`{"at":%d,"id":"%08x-%04x-4%03x-a%03x-%012x","type":"order.%s","email":"%s%d@example.com","country":"%s","lines":[`,
		1_790_000_000e9+r.Int64N(60e9), r.Uint32(), r.IntN(1<<16), r.IntN(1<<12), r.IntN(1<<12), r.Int64N(1<<48),
		pick(events), pick(names), r.IntN(10_000), pick(countries))
	const longestLine, beforeNote, end = 44, `],"note":"`, `"}`
	for comma := ""; len(b)+longestLine+len(beforeNote)+len(end) <= size; comma = "," {
		b = fmt.Appendf(b, `%s{"sku":"%c%c-%05d","qty":%d,"price":%d.%02d}`,
			comma, 'A'+r.IntN(26), 'A'+r.IntN(26), r.IntN(100_000), 1+r.IntN(5), r.IntN(300), r.IntN(100))
	}
	b = append(b, beforeNote...)
	for len(b) < size-len(end) {
		b = append(append(b, pick(words)...), ' ')
	}
	return append(b[:size-len(end)], end...)
}
