package payment

import (
	"errors"
	"net/url"
	"testing"
	"time"

	"github.com/google/uuid"
)

func TestOnlyAnUnexpiredTokenOfOurKeysIsRead(t *testing.T) {
	t.Parallel()
	page := func(keys ...[]byte) *Page {
		p, err := New("https://pay.example/start?lang=en", keys)
		if err != nil {
			t.Fatal(err)
		}
		return p
	}
	oldKey, newKey, now := []byte("old"), []byte("new"), time.Now()
	want := Visit{Tenant: uuid.New(), User: uuid.New(), Return: "https://queues.example/dashboard/", Expires: now.Add(TTL)}
	link, err := page(oldKey).Link(want)
	if err != nil {
		t.Fatal(err)
	}
	u, err := url.Parse(link)
	if err != nil || u.Query().Get("lang") != "en" {
		t.Fatalf("link %s, %v", link, err)
	}
	token := u.Query().Get("token")
	if got, err := page(newKey, oldKey).Read(token, now); err != nil || got.Tenant != want.Tenant || got.User != want.User || got.Return != want.Return {
		t.Errorf("after a key rotation: got %v, %v", got, err)
	}
	for name, c := range map[string]struct {
		key   []byte
		token string
		at    time.Time
	}{
		"expired":     {oldKey, token, want.Expires},
		"another key": {newKey, token, now},
		"cut short":   {oldKey, token[:len(token)-4], now},
		"not base64":  {oldKey, "?", now},
		"empty":       {oldKey, "", now},
	} {
		if _, err := page(c.key).Read(c.token, c.at); !errors.Is(err, ErrInvalidToken) {
			t.Errorf("%s: got %v", name, err)
		}
	}
}
