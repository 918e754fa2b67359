package dlq

import (
	"context"
	"strconv"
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
	req, err := wire.ScanRedrive(x.Ctx.PostBody())
	if err != nil {
		return err
	}
	r := &store.Redrive{
		Tenant: x.Caller.Tenant, Limit: req.Limit, Rate: req.Rate, Producer: x.Caller.Subject, Destination: store.Pair(req.Destination),
		Filter: store.LetterFilter{
			Queue: req.Queue, Group: req.Group, Partition: req.Partition, ErrorPart: req.ErrorPart, From: req.From, Before: req.Before,
			TransactionIDs: req.TransactionIDs,
		},
	}
	if req.Group == wire.TimerGroup {
		return wire.Errorf(wire.InvalidRequest, "dead letters of timers cannot be replayed")
	}
	ctx, cancel := context.WithTimeout(context.Background(), countWait)
	defer cancel()
	if req.DryRun {
		n, err := api.DB.CountLetters(ctx, x.Caller.Tenant, r.Filter, r.Limit)
		if err != nil {
			return err
		}
		x.Reply(fasthttp.StatusOK, func(dst []byte) []byte {
			dst = append(dst, `{"success":true,"dryRun":true,"queue":`...)
			dst = wire.AppendString(dst, req.Queue)
			return append(httpapi.AppendInt(dst, `,"progress":{"matched":`, n), `}}`...)
		})
		return nil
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
	started, err := api.DB.StartRedrive(ctx, r)
	if err != nil {
		return err
	}
	api.Redrives.Wake()
	x.Ctx.Response.Header.Set(wire.HeaderStored, strconv.FormatInt(started.Matched, 10))
	replyRedrive(x, fasthttp.StatusAccepted, started)
	return nil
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
	ctx, cancel := httpapi.DBContext()
	defer cancel()
	all, err := api.DB.Redrives(ctx, x.Caller.Tenant, queue, store.RedriveState(state), limit)
	if err != nil {
		return err
	}
	x.Reply(fasthttp.StatusOK, func(dst []byte) []byte {
		dst = append(dst, `{"redrives":[`...)
		for i, r := range all {
			if i > 0 {
				dst = append(dst, ',')
			}
			dst = append(appendRedrive(append(dst, '{'), r), '}')
		}
		return append(dst, `]}`...)
	})
	return nil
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
	ctx, cancel := httpapi.DBContext()
	defer cancel()
	r, err := load(ctx, x.Caller.Tenant, id)
	if err != nil {
		return err
	}
	if r == nil {
		return wire.Errorf(wire.NotFound, "Redrive not found")
	}
	replyRedrive(x, fasthttp.StatusOK, r)
	return nil
}

func replyRedrive(x *httpapi.Exchange, status int, r *store.Redrive) {
	x.Reply(status, func(dst []byte) []byte {
		return append(appendRedrive(append(dst, `{"success":true,`...), r), '}')
	})
}

// appendRedrive appends the members that tell of a redrive.
func appendRedrive(dst []byte, r *store.Redrive) []byte {
	settled := r.Moved + r.Duplicate + r.Failed
	var remaining, gone int64
	if r.State == store.RedriveDone {
		gone = max(0, r.Matched-settled) // replayed or deleted by others meanwhile
	} else {
		remaining = max(0, r.Matched-settled)
	}
	dst = append(dst, `"id":`...)
	dst = wire.AppendUUID(dst, r.ID)
	dst = append(dst, `,"queue":`...)
	dst = wire.AppendString(dst, r.Filter.Queue)
	dst = append(dst, `,"consumerGroup":`...)
	dst = httpapi.AppendOptional(dst, r.Filter.Group)
	dst = append(dst, `,"state":`...)
	dst = wire.AppendString(dst, string(r.State))
	dst = httpapi.AppendInt(dst, `,"rate":`, int64(r.Rate))
	dst = append(dst, `,"filter":{"partition":`...)
	dst = httpapi.AppendOptional(dst, r.Filter.Partition)
	dst = append(dst, `,"error":`...)
	dst = httpapi.AppendOptional(dst, r.Filter.ErrorPart)
	dst = append(dst, `,"from":`...)
	dst = httpapi.AppendTime(dst, r.Filter.From)
	dst = append(dst, `,"to":`...)
	dst = httpapi.AppendTime(dst, r.Filter.Before)
	if r.Listed < 0 {
		dst = append(dst, `,"transactionIds":null`...)
	} else {
		dst = httpapi.AppendInt(dst, `,"transactionIds":`, int64(r.Listed))
	}
	if r.Limit == 0 {
		dst = append(dst, `},"limit":null`...)
	} else {
		dst = httpapi.AppendInt(dst, `},"limit":`, int64(r.Limit))
	}
	dst = append(dst, `,"destination":`...)
	if to := r.Destination; to == (store.Pair{}) {
		dst = append(dst, "null"...)
	} else {
		dst = append(dst, `{"queue":`...)
		dst = wire.AppendString(dst, to.Queue)
		dst = append(dst, `,"partition":`...)
		dst = append(wire.AppendString(dst, to.Partition), '}')
	}
	dst = httpapi.AppendInt(dst, `,"progress":{"matched":`, r.Matched)
	dst = httpapi.AppendInt(dst, `,"moved":`, r.Moved)
	dst = httpapi.AppendInt(dst, `,"duplicate":`, r.Duplicate)
	dst = httpapi.AppendInt(dst, `,"failed":`, r.Failed)
	dst = httpapi.AppendInt(dst, `,"gone":`, gone)
	dst = httpapi.AppendInt(dst, `,"remaining":`, remaining)
	dst = append(dst, `,"done":`...)
	dst = strconv.AppendBool(dst, r.State == store.RedriveDone)
	dst = append(dst, `,"cancelled":`...)
	dst = strconv.AppendBool(dst, r.State == store.RedriveCancelled)
	dst = append(dst, `},"errorMessage":`...)
	dst = httpapi.AppendOptional(dst, r.Error)
	dst = append(dst, `,"createdAt":`...)
	dst = httpapi.AppendTime(dst, r.Created)
	dst = append(dst, `,"finishedAt":`...)
	return httpapi.AppendTime(dst, r.Finished)
}
