package tls

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/caddyserver/certmagic"
	"github.com/google/uuid"
	"github.com/mholt/acmez/v3/acme"

	"github.com/queengate/queengate/internal/wait"
	"github.com/queengate/queengate/tls/certstore"
)

const (
	maxOrders = 4 // concurrent, per gateway
	// newNameDelay lets every gateway learn of a name before the CA sends one of them its challenge.
	newNameDelay = 3 * time.Second

	firstRetry, maxRetry = time.Minute, 6 * time.Hour
	// validationRetry is the least delay once half of a name's failed validations are used, which leaves the rest for a
	// manual retry after the cause is fixed.
	validationRetry = 20 * time.Minute

	renewalInfoAge  = 6 * time.Hour
	renewalInfoPoll = 5 * time.Second
)

// due reports whether a name needs an order now.
func (a *ACME) due(m *managed, now time.Time) bool {
	// A restart may have changed the CA or fixed a setting. Comparing with the start time keeps old and new gateways
	// from replacing each other's certificates during a rollout.
	if m.AttemptedAt.Before(a.started) && (m.CA != a.cfg.CA || m.Failures > 0 && !m.Custom) {
		return true
	}
	return !now.Before(m.DueAt)
}

// renews reports whether the next order replaces a certificate of the same CA.
func (m *managed) renews(ca string) bool { return m.cert != nil && m.CA == ca }

// priority decides who gets scarce rate-limit tokens; lowest first.
func (m *managed) priority() int {
	switch {
	case m.Tenant == uuid.Nil:
		return 0
	case m.Custom && m.Failures > 0:
		return 3
	case m.cert == nil:
		return 2
	}
	return 1
}

// startDue claims due names, as far as the limits allow, and passes each to start, which must run order. Within a priority,
// the tenant whose last order is oldest goes first.
func (a *ACME) startDue(ctx context.Context, start func(*managed)) error {
	now := time.Now()
	maps.DeleteFunc(a.paused, func(_ uuid.UUID, until time.Time) bool { return now.After(until) })
	maps.DeleteFunc(a.lastOrder, func(_ uuid.UUID, at time.Time) bool { return now.Sub(at) > time.Hour })
	var due []*managed
	for _, m := range *a.names.Load() {
		if a.due(m, now) && now.Sub(m.since) >= newNameDelay {
			due = append(due, m)
		}
	}
	slices.SortFunc(due, func(x, y *managed) int {
		return cmp.Or(x.priority()-y.priority(), a.lastOrder[x.Tenant].Compare(a.lastOrder[y.Tenant]),
			x.DueAt.Compare(y.DueAt), x.since.Compare(y.since))
	})
	for _, m := range due {
		if !a.paused[uuid.Nil].IsZero() || !a.paused[m.Tenant].IsZero() || !a.orders.TryAcquire(1) {
			continue
		}
		claimed, err := a.claim(ctx, *m)
		if claimed != nil {
			a.lastOrder[m.Tenant] = now
			start(claimed)
			continue
		}
		a.orders.Release(1)
		if limit, ok := errors.AsType[*certstore.LimitError](err); ok {
			a.limited.Add(1)
			a.paused[limit.Tenant] = now.Add(limit.Wait)
			a.log.Warn("certificate order delayed", "name", m.Name, "tenant_limit", limit.Tenant != uuid.Nil, "err", err)
		} else if err != nil {
			return err
		}
	}
	return nil
}

// claim locks a name and charges the rate limits. It returns nil if another gateway is ordering it or has just done so,
// or if the CA's limits postpone it.
func (a *ACME) claim(ctx context.Context, m managed) (claimed *managed, err error) {
	if locked, err := a.store.TryLock(ctx, m.Name); !locked {
		return nil, err
	}
	defer func() {
		if claimed == nil {
			a.unlock(ctx, m.Name)
		}
	}()
	if m.Schedule, err = a.store.Schedule(ctx, m.Name); err != nil || !a.due(&m, time.Now()) {
		return nil, err
	}
	limit, err := a.store.CALimit(ctx, a.cfg.CA, m.Name, m.renews(a.cfg.CA))
	if err != nil {
		return nil, err
	}
	if limit.Wait > 0 {
		a.limited.Add(1)
		a.log.Warn("certificate order delayed by the CA's rate limits", "name", m.Name, "retry_in", limit.Wait.Round(time.Second).String())
		return nil, a.store.Postpone(ctx, m.Name, m.Cluster, a.cfg.CA, limit.Wait)
	}
	if err := a.store.AllowOrder(ctx, m.Tenant, a.cfg.OrdersPerHour, a.cfg.TenantOrdersPerHour); err != nil {
		return nil, err
	}
	if err := a.store.BeginOrder(ctx, m.Name, m.Cluster, a.cfg.CA); err != nil {
		return nil, err
	}
	return &m, nil
}

func (a *ACME) unlock(ctx context.Context, name string) {
	if err := a.store.Unlock(context.WithoutCancel(ctx), name); err != nil {
		a.log.Warn("cannot release a certificate lock; it will expire", "name", name, "err", err)
	}
}

// order obtains the certificate of a claimed name and stores the outcome.
func (a *ACME) order(ctx context.Context, m *managed) {
	defer a.orders.Release(1)
	defer a.unlock(ctx, m.Name)
	cert, text, err := a.client.obtain(ctx, m)
	if err != nil {
		if ctx.Err() == nil { // after a shutdown the name stays due for another gateway
			a.saveFailure(ctx, m, err)
		}
		return
	}
	a.issued.Add(1)
	notAfter := cert.Leaf.NotAfter
	a.log.Info("certificate issued", "name", m.Name, "not_after", notAfter)
	// CAs limit duplicate certificates, so this one is kept until the database takes it.
	for {
		// A third of the remaining time, not of the lifetime: a backdated certificate must not be due at once.
		err := a.store.SaveCertificate(context.WithoutCancel(ctx), m.Name, text, notAfter, notAfter.Add(-time.Until(notAfter)/3))
		if err == nil {
			return
		}
		a.log.Warn("cannot save a new certificate; will retry", "name", m.Name, "err", err)
		if !wait.Sleep(ctx, 5*time.Second) {
			return
		}
	}
}

// saveFailure schedules the retry of a failed order.
func (a *ACME) saveFailure(ctx context.Context, m *managed, cause error) {
	a.failed.Add(1)
	delay := m.retryDelay()
	limit, err := a.store.CALimit(ctx, a.cfg.CA, m.Name, m.renews(a.cfg.CA)) // after an error, claim checks it again
	if limit.FailedValidations >= certstore.MaxFailedValidations/2 {
		delay = max(delay, validationRetry)
	}
	delay = max(delay, limit.Wait)
	err = errors.Join(cause, err, a.store.SaveFailure(ctx, m.Name, publicReason(cause), delay))
	a.log.Warn("certificate order failed; will retry", "name", m.Name, "retry_in", delay.Round(time.Second).String(), "err", err)
}

// retryDelay triples with every failure, but leaves a short-lived certificate several attempts before it expires.
func (m *managed) retryDelay() time.Duration {
	delay := firstRetry
	for i := 0; i < m.Failures && delay < maxRetry; i++ {
		delay *= 3
	}
	if m.cert != nil && time.Now().Before(m.cert.Leaf.NotAfter) {
		delay = min(delay, lifetime(m.cert)/20)
	}
	return min(delay, maxRetry)
}

func lifetime(cert *tls.Certificate) time.Duration {
	return cert.Leaf.NotAfter.Sub(cert.Leaf.NotBefore)
}

// publicReason describes a failed order for a tenant. Only the CA's own message is passed on: other errors may name
// internal addresses.
func publicReason(err error) string {
	if problem, ok := errors.AsType[acme.Problem](err); ok && problem.Detail != "" {
		return strings.ReplaceAll(problem.Detail, "\x00", "") // PostgreSQL text cannot hold NUL
	}
	return "the order could not be completed; the gateway's log has the cause"
}

// followRenewalInfo brings renewals forward when the CA asks for it (RFC 9773), as it does around a revocation.
func (a *ACME) followRenewalInfo(ctx context.Context) {
	for wait.Sleep(ctx, renewalInfoPoll) {
		for a.checkRenewalInfo(ctx) == nil {
			// Continue until no check is due or one fails. The information is optional: regular renewal needs none.
		}
	}
}

func (a *ACME) checkRenewalInfo(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	record, err := a.store.ClaimRenewalCheck(ctx, a.cfg.CA, renewalInfoAge)
	if err != nil {
		return err
	}
	cert, err := a.store.Decode(record.Name, record.Bundle)
	if err != nil {
		return err
	}
	info, err := a.client.inbound.GetRenewalInfo(ctx, certmagic.Certificate{Certificate: *cert})
	if err != nil || !info.HasWindow() || record.DueAt.Before(info.SuggestedWindow.End) {
		return err
	}
	a.log.Info("the CA asks for early renewal", "name", record.Name, "renew_at", info.SelectedTime)
	return a.store.Reschedule(ctx, record, info.SelectedTime)
}
