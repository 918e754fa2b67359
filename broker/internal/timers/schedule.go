package timers

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/queengate/queengate/broker/internal/authn"
	"github.com/queengate/queengate/broker/internal/httpapi"
	"github.com/queengate/queengate/broker/internal/jobid"
	"github.com/queengate/queengate/broker/segment"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/internal/network/httpkit"
	"github.com/queengate/queengate/wire"
)

var (
	errNoStore = wire.Errorf(wire.NotFound, "this broker was started without timers")
	errPaused  = &wire.Error{Code: wire.TimersDisabled, RetryAfter: 5 * time.Second}
)

// Prepare checks operations against the pause switches and the plan, creates the partitions they name and encrypts their
// payloads. Cancels pass every check.
func (s *Service) Prepare(caller *authn.Identity, ops []wire.TimerOp) (*store.TimerCall, error) {
	if s.deps.DB == nil {
		return nil, errNoStore
	}
	call := &store.TimerCall{Tenant: caller.Tenant, Producer: caller.Subject, MaxTimers: caller.Caps.Grants.Timers, Writes: make([]store.TimerWrite, len(ops))}
	var schedules []*store.TimerWrite
	var pairs []store.Pair
	var longest time.Duration
	for i := range ops {
		op := &ops[i]
		call.Writes[i].Op = op
		if op.IfAbsent && len(ops) > 1 {
			return nil, wire.Errorf(wire.InvalidRequest, "a timer operation with expect must be the only one in its request")
		}
		if !op.Cancel {
			schedules = append(schedules, &call.Writes[i])
			pairs = append(pairs, store.Pair{Queue: op.Queue, Partition: op.Partition})
			longest = max(longest, op.Delay)
		}
	}
	if len(schedules) == 0 {
		return call, nil
	}
	if err := s.allowSchedule(&caller.Caps.Grants, longest); err != nil {
		return nil, err
	}
	partitions, err := s.deps.Resolve(caller, pairs)
	if err != nil {
		return nil, err
	}
	for i, w := range schedules {
		if w.Op.DedupUntil != "" && partitions[i].DedupWindow == 0 {
			return nil, jobid.ErrNoWindow(w.Op.Queue)
		}
		frames, err := s.deps.Payloads.Seal(&partitions[i], []segment.Frame{{TransactionID: string(w.Op.TransactionID), Payload: w.Op.Content()}})
		if err != nil {
			return nil, err
		}
		w.Partition, w.MessageID, w.Content = partitions[i], httpkit.NewUUID(), frames[0].Payload
	}
	if pushes := slices.DeleteFunc(schedules, func(w *store.TimerWrite) bool { return !w.Op.Push }); len(pushes) > 0 {
		s.deps.Vouch(pushes)
	}
	return call, nil
}

func (s *Service) allowSchedule(grants *wire.Grants, delay time.Duration) error {
	if err := grants.Require(wire.FeatureTimers); err != nil {
		return err
	}
	horizon := wire.MaxTimerDelay.Seconds()
	if limit := grants.TimerHorizonSeconds; limit != nil {
		horizon = min(horizon, float64(*limit))
	}
	if delay.Seconds() > horizon || horizon == 0 {
		if grants.Lift(wire.LimitTimerHorizon) { // here, because a transaction turns this error into a 200
			return s.allowSchedule(grants, delay)
		}
		return &wire.Error{
			Code: wire.TimerHorizonExceeded, Detail: fmt.Sprintf("delayMs exceeds the timer horizon of %.0f seconds; use a shorter delay or an earlier time (at most %.4g days ahead)", horizon, horizon/86400),
			Limit: &wire.Limit{Name: wire.LimitTimerHorizon, Limit: horizon, Used: delay.Seconds(), Unit: "seconds"},
		}
	}
	if s.deps.Paused().TimersSchedule {
		return errPaused
	}
	return s.deps.PushesOpen(time.Now())
}

// Forget makes the next Prepare look the call's partitions up again. Use it after store.ErrTimerPartitionChanged.
func (s *Service) Forget(call *store.TimerCall) {
	for _, w := range call.Writes {
		s.deps.ForgetQueue(call.Tenant, w.Op.Queue)
	}
}

// Committed wakes the firing loop if a timer of the call is due before its next poll, adds its warnings, and counts the timers that it stored.
func (s *Service) Committed(x *httpapi.Exchange, call *store.TimerCall, results []wire.TimerResult) (scheduled int) {
	s.deps.UsageChanged()
	x.Parser.Warn(jobid.WarnLagging(call.LaggingGroup)...)
	if call.RepeatsCancelled {
		x.Parser.Warn(jobid.WarnCancelled)
	}
	for i, w := range call.Writes {
		if w.Op.Cancel || results[i].Status == wire.TimerDuplicate {
			continue
		}
		scheduled++
		if w.Op.Delay < 2*pollInterval { // the delay began before the commit
			s.Wake()
		}
	}
	return scheduled
}

// Wake makes the firing loop look for due timers now.
func (s *Service) Wake() {
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// apply runs the operations of a request, in a commit shared with concurrent requests.
func (s *Service) apply(x *httpapi.Exchange, ops []wire.TimerOp) ([]wire.TimerResult, error) {
	const attempts = 4
	if len(ops) == 0 {
		return []wire.TimerResult{}, nil
	}
	for range attempts {
		call, err := s.Prepare(&x.Caller, ops)
		if err != nil {
			return nil, err
		}
		switch done := s.commits.DoFor(&x.HangUp, x.Span, call.Tenant, call)[0]; {
		case done.Err != nil:
			return nil, done.Err
		case errors.Is(done.Out.Err, store.ErrTimerPartitionChanged):
			s.Forget(call)
		case done.Out.Err != nil:
			return nil, done.Out.Err
		default:
			stored := s.Committed(x, call, done.Out.Results)
			if slices.ContainsFunc(done.Out.Results, func(r wire.TimerResult) bool { return r.Status == wire.TimerDuplicate }) {
				x.Ctx.Response.Header.Set(wire.HeaderStored, strconv.Itoa(stored))
			}
			return done.Out.Results, nil
		}
	}
	return nil, store.ErrTimerPartitionChanged
}
