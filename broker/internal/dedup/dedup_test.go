package dedup

import (
	"encoding/hex"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/queengate/queengate/broker/segment"
	_ "github.com/queengate/queengate/internal/testkit/seeded"
)

// Brokers of later releases read these bytes, so a change would let duplicates in.
func TestStoredRangesNeverChange(t *testing.T) {
	t.Parallel()
	for id, want := range map[string]string{
		"017f22e2-79b0-7cc3-98c4-dc0c0c07398f":      "b0f38997f22f",
		"017F22E2-79B0-7CC3-98C4-DC0C0C07398F":      "b0f38997f22f",
		"task/017f22e2-79b0-7cc3-98c4-dc0c0c07398f": "b0f38997f22f",
		"017f22e2-79b0-4cc3-98c4-dc0c0c07398f":      "00",
		"017f22e2-79bx-7cc3-98c4-dc0c0c07398f":      "00",
		"k.12.0.5":                                  "85808080e0eabf8c4e",
		"k.12.0.2147483648":                         "00",
		"order-17":                                  "00",
	} {
		if got := hex.EncodeToString(Encode([]segment.Frame{{TransactionID: id}})); got != want {
			t.Errorf("%s is stored as %s, want %s", id, got, want)
		}
	}
}

func TestRangesKeepEveryKey(t *testing.T) {
	t.Parallel()
	key := rapid.OneOf(rapid.Uint64Max(100_000), rapid.Uint64Max(1<<48), rapid.Uint64Range(uint64(firstKafkaKey), uint64(maxKey)))
	rapid.Check(t, func(t *rapid.T) {
		keys := rapid.SliceOfN(key, 30, 200).Draw(t, "keys")
		for producer := range rapid.SampledFrom([]uint64{0, 3 * MaxRanges}).Draw(t, "Kafka producers") {
			keys = append(keys, uint64(firstKafkaKey)|producer<<sequenceBits)
		}
		var halves [2]Ranges
		for i, k := range keys {
			halves[i%2] = halves[i%2].Add(Key(k), Key(k))
		}
		all := halves[0].Union(halves[1])
		if got := Decode(nil, all.Append(nil)); !slices.Equal(got, all) {
			t.Fatalf("%v was decoded as %v", all, got)
		}
		for _, k := range keys {
			if !all.Overlaps(Key(k), Key(k)) {
				t.Fatalf("%v lacks %d", all, k)
			}
		}
	})
}

func TestMalformedRangesHaveAllKeys(t *testing.T) {
	t.Parallel()
	for _, stored := range []string{"", "\x05\x80", "\x01\xff\xff\xff\xff\xff\xff\xff\xff\x7f", string(make([]byte, 3*MaxRanges))} {
		if got := Decode(nil, []byte(stored)); !slices.Equal(got, Ranges{{Unordered, maxKey}}) {
			t.Errorf("%.20q was decoded as %v", stored, got)
		}
	}
}
