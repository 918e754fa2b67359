package wire

import "time"

// Domain is a custom host name of a cluster, with the DNS records that it needs.
type Domain struct {
	Name       string     `json:"name"`
	Status     string     `json:"status" enum:"pending,verified,active,failing,expired" etag:"-"`
	TXTName    string     `json:"txt_name" doc:"Name of the TXT record that proves ownership"`
	TXTValue   string     `json:"txt_value"`
	Target     string     `json:"target,omitzero" doc:"The cluster's own host, for a CNAME record"`
	CreatedAt  time.Time  `json:"created_at"`
	VerifiedAt *time.Time `json:"verified_at,omitzero"`
	ExpiresAt  *time.Time `json:"expires_at,omitzero" etag:"-" doc:"Expiry of the automatic certificate"`
	Error      string     `json:"error,omitzero" etag:"-" doc:"Why the last certificate order failed"`
}

// DomainCreate adds a custom domain to a cluster.
type DomainCreate struct {
	Name string `json:"name"`
}
