package dlq

import (
	"cmp"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"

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
	Text     string         `json:"signature"`
	Count    int64          `json:"count"`
	Groups   []string       `json:"consumerGroups"`
	Sample   string         `json:"sampleError"`
	SampleID uuid.UUID      `json:"sampleId"`
	First    httpapi.Millis `json:"firstFailedAt"`
	Last     httpapi.Millis `json:"lastFailedAt"`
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
	return x.JSONVerbatim(struct {
		Queue      string       `json:"queue"`
		Letters    int64        `json:"letters"`
		Total      int          `json:"total"`
		Signatures []*signature `json:"signatures"`
	}{queue, letters, len(kinds), kinds[:min(len(kinds), limit)]})
}

// kindsOf merges counted errors that differ in details only, and returns how many dead letters they stand for.
func kindsOf(raw []store.LetterSignature) (kinds []*signature, letters int64) {
	kinds = []*signature{}
	byText := map[string]*signature{}
	for i := range raw {
		r := &raw[i]
		letters += r.Count
		text := controls.ReplaceAllString(signatureOf(r.Error), " ")
		k := byText[text]
		if k == nil {
			k = &signature{Text: text, Sample: r.Error, SampleID: r.Newest, First: httpapi.Millis(r.First), Last: httpapi.Millis(r.Last)}
			byText[text] = k
			kinds = append(kinds, k)
		}
		k.Count += r.Count
		if r.First.Before(time.Time(k.First)) {
			k.First = httpapi.Millis(r.First)
		}
		if r.Last.After(time.Time(k.Last)) {
			k.Last, k.Sample, k.SampleID = httpapi.Millis(r.Last), r.Error, r.Newest
		}
		if !slices.Contains(k.Groups, r.Group) {
			k.Groups = append(k.Groups, r.Group)
		}
	}
	for _, k := range kinds {
		slices.Sort(k.Groups)
	}
	slices.SortStableFunc(kinds, func(a, b *signature) int {
		return cmp.Or(cmp.Compare(b.Count, a.Count), time.Time(b.Last).Compare(time.Time(a.Last)), strings.Compare(a.Text, b.Text))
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
