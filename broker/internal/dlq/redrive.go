package dlq

import (
	"context"
	"strconv"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/broker/internal/httpapi"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/wire"
)

// countWait limits the time to count a redrive's dead letters.
const countWait = 25 * time.Second

// startRedrive records a redrive and responds 202 with its state, or with a dry run only counts.
func (api *API) startRedrive(x *httpapi.Exchange) error {
	req, err := wire.ScanRedrive(x.Body)
	if err != nil {
		return err
	}
	if err := x.CheckErrorFilter(req.ErrorPart + req.Signature); err != nil {
		return err
	}
	r := &store.Redrive{
		Tenant: x.Caller.Tenant, Limit: req.Limit, Rate: req.Rate, Producer: x.Caller.Subject, Destination: store.Pair(req.Destination),
		Filter: store.LetterFilter{
			Queue: req.Queue, Group: req.Group, Partition: req.Partition, ErrorPart: req.ErrorPart, From: req.From, Before: req.Before,
			TransactionIDs: req.TransactionIDs, Signature: req.Signature,
		},
	}
	if req.Group == wire.TimerGroup {
		return wire.Errorf(wire.InvalidRequest, "dead letters of timers cannot be replayed")
	}
	ctx, cancel := context.WithTimeout(x.TenantContext(), countWait)
	defer cancel()
	if req.DryRun {
		n, err := api.DB.CountLetters(ctx, x.Caller.Tenant, r.Filter, r.Limit)
		if err != nil {
			return err
		}
		return x.JSON(struct {
			Success  bool             `json:"success"`
			DryRun   bool             `json:"dryRun"`
			Queue    string           `json:"queue"`
			Progress map[string]int64 `json:"progress"`
		}{true, true, req.Queue, map[string]int64{"matched": n}})
	}
	if err := api.PushesOpen(x.Begin); err != nil {
		return err
	}
	if to := r.Destination; to != (store.Pair{}) {
		// Create the destination now, while the caller's plan limits are known.
		if _, err := api.Provisions.Do(x.Caller.Tenant, []store.Pair{to}, x.Caller.Caps); err != nil {
			return err
		}
	}
	r.BillingKey, r.Allowance = billingOf(x)
	if key := wire.ParseIdempotencyKey(x.Ctx.Request.Header.Peek(wire.HeaderIdempotencyKey)); key != uuid.Nil {
		r.ID = uuid.NewSHA1(x.Caller.Tenant, append(key[:], x.Body...)) // ids are unique across tenants
	}
	started, err := api.DB.StartRedrive(ctx, r)
	if err != nil {
		return err
	}
	api.Redrives.Wake()
	switch {
	case started.Repeated:
		x.Ctx.Response.Header.Set(wire.HeaderStored, "0") // it is billed once
	case r.BillingKey != nil:
		x.Ctx.Response.Header.Set(wire.HeaderRedrive, started.ID.String())
	default:
		x.Ctx.Response.Header.Set(wire.HeaderStored, strconv.FormatInt(started.Matched, 10))
	}
	return replyRedrive(x, fasthttp.StatusAccepted, started)
}

// billingOf reads wire.HeaderRedrive. A gateway without a usage journal sends none, and bills a redrive at its start.
func billingOf(x *httpapi.Exchange) (key *uuid.UUID, allowance int) {
	text, number, _ := strings.Cut(string(x.Ctx.Request.Header.Peek(wire.HeaderRedrive)), " ")
	id, idErr := uuid.Parse(text)
	allowance, err := strconv.Atoi(number)
	if idErr != nil || err != nil {
		return nil, 0
	}
	return &id, allowance
}

// Bounds of a list of redrives.
const (
	defaultRedrives = 100
	maxRedrivesPage = 1000
)

// listRedrives returns running redrives and those of the last week, newest first, so that a caller can recover a lost
// id.
func (api *API) listRedrives(x *httpapi.Exchange) error {
	q := x.Args("queue", "state", "limit")
	queue, limit := q.Name("queue"), q.Limit(defaultRedrives, maxRedrivesPage)
	state := q.OneOf("state", "", string(store.RedriveRunning), string(store.RedriveDone), string(store.RedriveCancelled), string(store.RedriveFailed))
	if err := q.Err(); err != nil {
		return err
	}
	ctx, cancel := x.DBContext()
	defer cancel()
	all, err := api.DB.Redrives(ctx, x.Caller.Tenant, queue, store.RedriveState(state), limit)
	if err != nil {
		return err
	}
	views := make([]redriveView, len(all))
	for i, r := range all {
		views[i] = viewOf(x, r)
	}
	return x.JSON(map[string][]redriveView{"redrives": views})
}

// redriveStatus returns the progress of a redrive.
func (api *API) redriveStatus(x *httpapi.Exchange) error { return api.serveRedrive(x, api.DB.Redrive) }

// cancelRedrive stops a redrive and returns its progress. Messages already moved stay moved.
func (api *API) cancelRedrive(x *httpapi.Exchange) error {
	return api.serveRedrive(x, api.DB.CancelRedrive)
}

func (api *API) serveRedrive(x *httpapi.Exchange, load func(context.Context, uuid.UUID, uuid.UUID) (*store.Redrive, error)) error {
	id, err := uuid.Parse(x.Params[0])
	if err != nil || len(x.Params[0]) != 36 {
		return wire.Errorf(wire.NotFound, "Redrive not found")
	}
	ctx, cancel := x.DBContext()
	defer cancel()
	r, err := load(ctx, x.Caller.Tenant, id)
	if err != nil {
		return err
	}
	if r == nil {
		return wire.Errorf(wire.NotFound, "Redrive not found")
	}
	return replyRedrive(x, fasthttp.StatusOK, r)
}

func replyRedrive(x *httpapi.Exchange, status int, r *store.Redrive) error {
	return x.JSONStatus(status, struct {
		Success bool `json:"success"`
		redriveView
	}{true, viewOf(x, r)})
}

// redriveView is a redrive in a response.
type redriveView struct {
	ID          uuid.UUID           `json:"id"`
	Queue       string              `json:"queue"`
	Group       *string             `json:"consumerGroup"`
	State       store.RedriveState  `json:"state"`
	Rate        int                 `json:"rate"`
	Filter      redriveFilter       `json:"filter"`
	Limit       *int                `json:"limit"`
	Destination *redriveDestination `json:"destination"`
	Progress    redriveProgress     `json:"progress"`
	Error       *string             `json:"errorMessage"`
	Created     httpapi.Millis      `json:"createdAt"`
	Finished    httpapi.Millis      `json:"finishedAt"`
}

type redriveFilter struct {
	Partition      *string        `json:"partition"`
	Error          *string        `json:"error"`
	Signature      string         `json:"signature,omitempty"`
	From           httpapi.Millis `json:"from"`
	To             httpapi.Millis `json:"to"`
	TransactionIDs *int           `json:"transactionIds"` // how many were listed
}

type redriveDestination struct {
	Queue     string `json:"queue"`
	Partition string `json:"partition"`
}

type redriveProgress struct {
	Matched   int64 `json:"matched"`
	Moved     int64 `json:"moved"`
	Duplicate int64 `json:"duplicate"`
	Failed    int64 `json:"failed"`
	Gone      int64 `json:"gone"` // replayed or deleted by others meanwhile
	Remaining int64 `json:"remaining"`
	Done      bool  `json:"done"`
	Cancelled bool  `json:"cancelled"`
}

func viewOf(x *httpapi.Exchange, r *store.Redrive) redriveView {
	f := &r.Filter
	v := redriveView{
		ID: r.ID, Queue: f.Queue, Group: nullIfZero(f.Group), State: r.State, Rate: r.Rate, Limit: nullIfZero(r.Limit),
		Destination: nullIfZero(redriveDestination(r.Destination)), Error: nullIfZero(r.Error),
		Created: httpapi.Millis(r.Created), Finished: httpapi.Millis(r.Finished),
		Filter: redriveFilter{
			Partition: nullIfZero(f.Partition), Error: nullIfZero(x.ErrorText(f.ErrorPart)), Signature: x.ErrorText(f.Signature),
			From: httpapi.Millis(f.From), To: httpapi.Millis(f.Before),
		},
		Progress: redriveProgress{
			Matched: r.Matched, Moved: r.Moved, Duplicate: r.Duplicate, Failed: r.Failed,
			Done: r.State == store.RedriveDone, Cancelled: r.State == store.RedriveCancelled,
		},
	}
	if r.Listed >= 0 {
		v.Filter.TransactionIDs = &r.Listed
	}
	if left := max(0, r.Matched-r.Moved-r.Duplicate-r.Failed); v.Progress.Done {
		v.Progress.Gone = left
	} else {
		v.Progress.Remaining = left
	}
	return v
}

func nullIfZero[T comparable](v T) *T {
	var zero T
	if v == zero {
		return nil
	}
	return &v
}
