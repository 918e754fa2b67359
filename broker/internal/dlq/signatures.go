package dlq

import (
	"cmp"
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
		text := store.SignatureOf(r.Error)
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
