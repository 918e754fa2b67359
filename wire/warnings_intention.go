package wire

import (
	"cmp"
	"slices"
	"strings"
)

// foreignNames lists names from other queues and other routes. A row applies to an object or a query that has the key
// known. Without advice of its own, it suggests that key. The first matching row wins. Names that are refused are in mistakes.
var foreignNames = []struct{ names, known, advice string }{
	{"queue headers", "items", "it belongs in each item"},
	{groupNames, "consumerGroup", ""},
	{idNames, "transactionId", ""},
	{"data body message value", "payload", ""},
	{"topic", "queue", ""},
	{"waitMs waitSeconds waitTimeSeconds", "timeout", "set wait=true, and timeout in milliseconds"},
	{"count size pageSize perPage", "limit", ""},
	{"ttl expiresIn", "ttlSeconds", ""},
}

// allowedTypos is the largest edit distance at which a name of the given length counts as a misspelling.
func allowedTypos(length int) int { return min(2, length/3) }

// intention returns advice on a name that is none of the known ones, or "" if nothing comes close.
func intention(name string, known []string) string {
	for _, row := range foreignNames {
		if slices.Contains(known, row.known) && variantOf(strings.Fields(row.names), name) >= 0 {
			return cmp.Or(row.advice, "did you mean "+row.known+"?")
		}
	}
	const minPrefix = 4
	name = strings.ToLower(name)
	byPrefix, byTypos, allowed := "", "", allowedTypos(len(name))
	for _, candidate := range known {
		lower := strings.ToLower(candidate)
		if n := min(len(name), len(lower)); n >= minPrefix && name[:n] == lower[:n] {
			byPrefix = cmp.Or(byPrefix, candidate)
		}
		if typos := editDistance(name, lower); typos <= allowed {
			byTypos, allowed = candidate, typos-1
		}
	}
	if best := cmp.Or(byTypos, byPrefix); best != "" {
		return "did you mean " + best + "?"
	}
	return ""
}

// editDistance counts the insertions, deletions, replacements and swaps of adjacent bytes that turn a into b. It reads only
// the first maxQuotedBytes of a.
func editDistance[T string | []byte](a T, b string) int {
	a = a[:min(len(a), maxQuotedBytes)]
	var older, previous, row [maxQuotedBytes + 1]int
	for i := range row {
		row[i] = i
	}
	for j := range len(b) {
		older, previous = previous, row
		row[0] = j + 1
		for i := range len(a) {
			row[i+1] = 1 + min(previous[i], previous[i+1], row[i])
			if a[i] == b[j] {
				row[i+1] = previous[i]
			} else if i > 0 && j > 0 && a[i] == b[j-1] && a[i-1] == b[j] {
				row[i+1] = min(row[i+1], older[i-1]+1)
			}
		}
	}
	return row[len(a)]
}
