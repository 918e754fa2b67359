// Package payment makes and reads the links that send a tenant's user to the operator's payment page.
//
// A link's token is encrypted with the gateways' storage key. The payment page exchanges it at the admin API, so it needs no
// secret besides its operator key.
package payment

import (
	"encoding/base64"
	"errors"
	"fmt"
	"net/url"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/credentials/keyring"
)

// TTL is how long a token is valid.
const TTL = 15 * time.Minute

const tokenName = "payment token"

// ErrInvalidToken is the error for every token that cannot be used.
var ErrInvalidToken = errors.New("invalid or expired; send the user back to the dashboard for a new link")

// Visit is what a token says.
type Visit struct {
	Tenant  uuid.UUID `json:"t"`
	User    uuid.UUID `json:"u"`
	Return  string    `json:"r"` // the URL of the dashboard page to come back to
	Expires time.Time `json:"e"`
}

// Page is the operator's payment page. It is safe for concurrent use.
type Page struct {
	url  url.URL
	keys keyring.Ring
}

// New returns nil if pageURL is empty. The first storage key encrypts, and all decrypt.
func New(pageURL string, storageKeys [][]byte) (*Page, error) {
	if pageURL == "" {
		return nil, nil
	}
	u, err := url.Parse(pageURL)
	if err != nil {
		return nil, fmt.Errorf("login.payment_url: %w", err)
	}
	keys, err := keyring.New("queengate payment tokens", storageKeys...)
	return &Page{*u, keys}, err
}

// Link returns the page's URL with the query parameter token.
func (p *Page) Link(v Visit) (string, error) {
	plain, err := json.Marshal(v)
	if err != nil {
		return "", err
	}
	u, query := p.url, p.url.Query()
	query.Set("token", base64.RawURLEncoding.EncodeToString(p.keys.Encrypt(tokenName, plain)))
	u.RawQuery = query.Encode()
	return u.String(), nil
}

// Read returns the visit of a token that is valid at now.
func (p *Page) Read(token string, now time.Time) (Visit, error) {
	sealed, err := base64.RawURLEncoding.DecodeString(token)
	if err != nil {
		return Visit{}, ErrInvalidToken
	}
	var v Visit
	plain, _, err := p.keys.Decrypt(tokenName, sealed)
	if err != nil || json.Unmarshal(plain, &v) != nil || !now.Before(v.Expires) {
		return Visit{}, ErrInvalidToken
	}
	return v, nil
}
