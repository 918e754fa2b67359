package tls

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"strings"

	"github.com/caddyserver/certmagic"
	"github.com/mholt/acmez/v3/acme"
)

// storageKey returns a key in certmagic's layout. Its challenge handlers read that layout, and stored accounts are in it.
func (c *acmeClient) storageKey(folder string, names ...string) string {
	key := path.Join("acme", certmagic.StorageKeys.Safe(c.inbound.IssuerKey()), folder)
	for _, name := range names {
		key = path.Join(key, certmagic.StorageKeys.Safe(name))
	}
	return key
}

func (c *acmeClient) accountKey(extension string) string {
	user, _, _ := strings.Cut(c.cfg.Email, "@")
	return c.storageKey("users", c.cfg.Email, user) + extension
}

// loadAccount returns fs.ErrNotExist if no gateway has registered an account.
func (c *acmeClient) loadAccount(ctx context.Context) (account acme.Account, err error) {
	text, err := c.store.Load(ctx, c.accountKey(".json"))
	if err != nil {
		return account, err
	}
	key, err := c.store.Load(ctx, c.accountKey(".key"))
	if err != nil {
		return account, err
	}
	account.PrivateKey, err = certmagic.PEMDecodePrivateKey(key)
	return account, errors.Join(err, json.Unmarshal(text, &account))
}

// account returns the account that all gateways share. It registers one if there is none, or only the one at the URL
// unknown, which the CA has lost.
func (c *acmeClient) account(ctx context.Context, client *acme.Client, unknown string) (acme.Account, error) {
	missing := func(a acme.Account, err error) bool {
		return errors.Is(err, fs.ErrNotExist) || err == nil && a.Location == unknown
	}
	if account, err := c.loadAccount(ctx); !missing(account, err) {
		return account, err
	}
	lock := "register_acme_account_" + strings.ToLower(c.cfg.Email)
	if err := c.store.Lock(ctx, lock); err != nil {
		return acme.Account{}, err
	}
	defer func() { _ = c.store.Unlock(context.WithoutCancel(ctx), lock) }() // if this fails, the lock expires
	if account, err := c.loadAccount(ctx); !missing(account, err) {
		return account, err
	}
	account, err := c.register(ctx, client)
	if err != nil {
		return account, fmt.Errorf("%w: %w", errRegistration, err)
	}
	return account, c.saveAccount(ctx, account)
}

var errRegistration = errors.New("register the ACME account")

func (c *acmeClient) register(ctx context.Context, client *acme.Client) (account acme.Account, err error) {
	account = acme.Account{Contact: []string{"mailto:" + strings.ToLower(c.cfg.Email)}, TermsOfServiceAgreed: true}
	if account.PrivateKey, err = newKey(); err != nil {
		return account, err
	}
	if c.cfg.EABKeyID != "" {
		if err := account.SetExternalAccountBinding(ctx, client, acme.EAB{KeyID: c.cfg.EABKeyID, MACKey: c.cfg.EABHMACKey}); err != nil {
			return account, err
		}
	}
	return client.NewAccount(ctx, account)
}

// saveAccount deletes the registration first and writes it last, so that a crash cannot pair it with another key.
func (c *acmeClient) saveAccount(ctx context.Context, account acme.Account) error {
	text, err := json.Marshal(account)
	if err != nil {
		return err
	}
	key, err := certmagic.PEMEncodePrivateKey(account.PrivateKey)
	if err != nil {
		return err
	}
	if err := c.store.Delete(ctx, c.accountKey(".json")); err != nil {
		return err
	}
	if err := c.store.Store(ctx, c.accountKey(".key"), key); err != nil {
		return err
	}
	return c.store.Store(ctx, c.accountKey(".json"), text)
}
