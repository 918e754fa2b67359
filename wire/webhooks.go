package wire

import (
	"time"

	"github.com/google/uuid"
)

// Webhook is a URL that receives the events of one cluster or, if it is the operator's, of all.
type Webhook struct {
	ID         uuid.UUID       `json:"id"`
	URL        string          `json:"url"`
	Events     []string        `json:"events" doc:"Empty means all."`
	Active     bool            `json:"active"`
	Thresholds AlertThresholds `json:"thresholds,omitzero"`
	Secret     string          `json:"secret,omitzero" etag:"-" doc:"The signing secret. Returned only when it is created or rotated."`
	LastStatus string          `json:"last_status,omitzero" etag:"-" enum:"pending,delivered,failed" doc:"Status of the newest delivery."`
	CreatedAt  time.Time       `json:"created_at"`

	FailingSince *time.Time `json:"failing_since,omitzero" etag:"-" doc:"Set if the last attempt failed: when the failures began."`
	LastError    string     `json:"last_error,omitzero" etag:"-" doc:"Why that attempt failed, such as HTTP 500."`
}

// WebhookConfig creates a webhook, or changes the fields that it sets.
type WebhookConfig struct {
	URL    string   `json:"url,omitzero" minLength:"1" maxLength:"2048" doc:"Required for a new webhook."`
	Events []string `json:"events,omitzero" uniqueItems:"true" enum:"alert.lag,alert.dead_letters,quota.threshold_reached,cluster.status_changed,cluster.deleted,key.expiring,certificate.expiring,statement.issued,tenant.signed_up,messages.expired,finding.opened,finding.resolved,cluster.plan_changed" doc:"Empty means all, which is the default."`
	Active *bool    `json:"active,omitzero" doc:"Default: true."`

	Thresholds *AlertThresholds `json:"thresholds,omitzero" doc:"Replaces all thresholds. Only for a cluster's webhooks."`
}

// AlertThresholds are the values above which a webhook receives alert.lag and alert.dead_letters. Nil ones are not checked.
type AlertThresholds struct {
	LagMessages *int64 `json:"lag_messages,omitzero" minimum:"0" doc:"Messages that one group has not completed in one queue."`
	LagSeconds  *int64 `json:"lag_seconds,omitzero" minimum:"0" doc:"Age of the oldest of them."`
	DeadLetters *int64 `json:"dead_letters,omitzero" minimum:"0" doc:"Dead letters of one queue."`
}

// WebhookDelivery is one event for one webhook.
type WebhookDelivery struct {
	ID            uuid.UUID        `json:"id" doc:"Sent as the webhook-id header."`
	Type          string           `json:"type"`
	Data          map[string]any   `json:"data"`
	Status        string           `json:"status" enum:"pending,delivered,failed"`
	Attempts      []WebhookAttempt `json:"attempts" doc:"The last 20, newest first."`
	NextAttemptAt *time.Time       `json:"next_attempt_at,omitzero"`
	CreatedAt     time.Time        `json:"created_at"`
}

// WebhookAttempt is one HTTP request of a delivery. It has either a Status or an Error.
type WebhookAttempt struct {
	At             time.Time `json:"at"`
	DurationMillis int64     `json:"duration_ms"`
	Status         int       `json:"status,omitzero" doc:"HTTP status of the response."`
	Error          string    `json:"error,omitzero" doc:"Why there was no response."`
}
