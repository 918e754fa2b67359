package dlq

import (
	"cmp"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/broker/internal/httpapi"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/wire"
)

// Bounds of an analysis of dead letters: it looks at the newest of them.
const (
	defaultSignatures = 200
	analysedLetters   = 10_000
)

// signature is a kind of failure: errors that differ only in ids and in numbers other than status codes.
type signature struct {
	text        string
	sample      string
	sampleID    uuid.UUID
	count       int64
	groups      []string
	first, last time.Time
}

// deadLetterSignatures groups the newest dead letters of a queue by kind of failure, the most frequent first.
func (api *API) deadLetterSignatures(x *httpapi.Exchange) error {
	q := wire.ParseArgs(x.Ctx.URI().QueryString(), "queue", "limit")
	queue, limit := q.Name("queue"), q.Limit(defaultSignatures, MaxPage)
	if err := q.Err(); err != nil {
		return err
	}
	if queue == "" {
		return wire.Errorf(wire.InvalidRequest, "queue required")
	}
	ctx, cancel := x.DBContext()
	defer cancel()
	raw, err := api.DB.LetterSignatures(ctx, x.Caller.Tenant, queue, analysedLetters)
	if err != nil {
		return err
	}
	for i := range raw {
		raw[i].Error = x.ErrorText(raw[i].Error) // withheld texts form one kind
	}
	kinds, letters := kindsOf(raw)
	total := len(kinds)
	kinds = kinds[:min(total, limit)]
	x.Reply(fasthttp.StatusOK, func(dst []byte) []byte {
		dst = append(dst, `{"queue":`...)
		dst = wire.AppendString(dst, queue)
		dst = httpapi.AppendInt(dst, `,"letters":`, letters)
		dst = httpapi.AppendInt(dst, `,"total":`, int64(total))
		dst = append(dst, `,"signatures":[`...)
		for i, k := range kinds {
			if i > 0 {
				dst = append(dst, ',')
			}
			dst = append(dst, `{"signature":`...)
			dst = wire.AppendString(dst, k.text)
			dst = httpapi.AppendInt(dst, `,"count":`, k.count)
			dst = append(dst, `,"consumerGroups":[`...)
			for j, g := range k.groups {
				if j > 0 {
					dst = append(dst, ',')
				}
				dst = wire.AppendString(dst, g)
			}
			dst = append(dst, `],"sampleError":`...)
			dst = wire.AppendString(dst, k.sample)
			dst = append(dst, `,"sampleId":`...)
			dst = wire.AppendUUID(dst, k.sampleID)
			dst = append(dst, `,"firstFailedAt":`...)
			dst = httpapi.AppendTime(dst, k.first)
			dst = append(dst, `,"lastFailedAt":`...)
			dst = append(httpapi.AppendTime(dst, k.last), '}')
		}
		return append(dst, `]}`...)
	})
	return nil
}

// kindsOf merges counted errors that differ in details only, and returns how many dead letters they stand for.
func kindsOf(raw []store.LetterSignature) (kinds []*signature, letters int64) {
	byText := map[string]*signature{}
	for i := range raw {
		r := &raw[i]
		letters += r.Count
		text := controls.ReplaceAllString(signatureOf(r.Error), " ")
		k := byText[text]
		if k == nil {
			k = &signature{text: text, sample: r.Error, sampleID: r.Newest, first: r.First, last: r.Last}
			byText[text] = k
			kinds = append(kinds, k)
		}
		k.count += r.Count
		if r.First.Before(k.first) {
			k.first = r.First
		}
		if r.Last.After(k.last) {
			k.last, k.sample, k.sampleID = r.Last, r.Error, r.Newest
		}
		if !slices.Contains(k.groups, r.Group) {
			k.groups = append(k.groups, r.Group)
		}
	}
	for _, k := range kinds {
		slices.Sort(k.groups)
	}
	slices.SortStableFunc(kinds, func(a, b *signature) int {
		return cmp.Or(cmp.Compare(b.count, a.count), b.last.Compare(a.last), strings.Compare(a.text, b.text))
	})
	return kinds, letters
}

// codeMark precedes a status code while the other numbers are replaced.
const codeMark = "\x02"

var (
	hexWords = regexp.MustCompile(`\b[0-9a-fA-F]{8}(-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}\b|\b0x[0-9a-fA-F]+\b|\b[0-9a-fA-F]{16,}\b|\x02`)
	// A status code is recognized by the words around it, never by its value. Otherwise the signature of other values would
	// equal the code's signature in earlier releases, which filters still accept, and would select its dead letters too.
	labelledCodes = regexp.MustCompile(`(?i)\b((?:https?(?:/[0-9.]{1,3}| ?error)?|(?:http_?)?status|(?:status|error|exit|response)?_?code|errno|sqlstate)[ :="'#(]{0,4})([0-9]+)\b` +
		`|\b((?:returned|responded(?: with)?) )([0-9]+(?:$|[:;)]))`)
	codesWithReason = regexp.MustCompile(`(?i)\b([0-9]+:? \(?(?:bad request|unauthorized|payment required|forbidden|not found|method not allowed|` +
		`request timeout|conflict|gone|unprocessable|too many requests|client error|(?:internal )?server error|not implemented|bad gateway|` +
		`service unavailable|gateway time-?out))\b`)
	longCodes = regexp.MustCompile(`\x02+[0-9]{6,}`)
	numbers   = regexp.MustCompile(`\x02*[0-9]+`)
	controls  = regexp.MustCompile(`[\x01-\x1f\x7f]`) // a gateway refuses them in the query that selects a signature
)

// signatureOf replaces what differs between failures of one kind: ids, and numbers other than status codes. Filters use
// queen.error_signature_with_codes, which must agree with it.
func signatureOf(text string) string {
	text = hexWords.ReplaceAllString(text, "<id>")
	text = labelledCodes.ReplaceAllString(text, "${1}${3}"+codeMark+"${2}${4}")
	text = codesWithReason.ReplaceAllString(text, codeMark+"${1}")
	text = longCodes.ReplaceAllString(text, "<id>")
	return numbers.ReplaceAllStringFunc(text, func(number string) string {
		if strings.HasPrefix(number, codeMark) {
			return strings.TrimLeft(number, codeMark)
		}
		return "<n>"
	})
}
