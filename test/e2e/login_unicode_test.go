package e2e

import (
	"net/url"
	"slices"
	"testing"

	"github.com/queengate/queengate/internal/testkit"
)

func TestLoginAddressHasOneForm(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	op := shared(t).asOperator(t)
	slug, _ := op.newTenant()
	_, admin := op.newMember(slug, "admin")
	typed, stored := "Élodie."+slug+"@Bücher.example", "élodie."+slug+"@xn--bcher-kva.example"
	op.anonymous().want(200, "POST /auth/invite", m{"token": admin.invite(typed), "password": "café au lait, sans sucre", "name": "Ödön İnce"})
	for _, spelling := range []string{typed, stored, "E\u0301LODIE." + slug + "@BÜCHER.EXAMPLE"} {
		op.loggedIn(spelling, "cafe\u0301 au lait, sans sucre").get("/auth/me").has(`{"email":%q}`, stored)
		op.get("/users/"+url.PathEscape(spelling)).has(`{"email":%q}`, stored)
		op.get("/audit?action=invite_accepted&actor="+url.QueryEscape(spelling)).has(`{"items":[{"actor_name":%q}]}`, stored)
		admin.want(409, "POST /api/console/invites", m{"email": spelling, "role": "viewer"})
		op.want(409, "POST /users", m{"email": spelling, "tenant": slug})
		op.want(200, "POST /bootstrap", m{"tenant_slug": slug, "admin_email": spelling}).has(`{"created":false}`)
	}
	for _, q := range []string{"ödön ince", "O\u0308DÖN", "ÉLODIE", "@bücher.example", typed} {
		admin.get("/api/console/members?q="+url.QueryEscape(q)).has(`{"items":[{"email":%q}]}`, stored)
	}
	admin.get("/api/console/members?q=odon").has(`{"items":[]}`)

	for _, unusable := range []string{"Ada <ada@example.com>", "ada@[10.0.0.1]", `"a b"@example.com`} {
		admin.want(400, "POST /api/console/invites", m{"email": unusable, "role": "viewer"}).has(`{"field":"email"}`)
		op.want(400, "POST /users", m{"email": unusable, "tenant": slug}).has(`{"field":"email"}`)
		op.want(400, "POST /bootstrap", m{"tenant_slug": slug, "admin_email": unusable}).has(`{"field":"admin_email"}`)
	}
}

// ASCII names are compared in a faster way than others. A term must match both kinds alike.
func TestSearchIgnoresCaseInASCIIAndOtherNames(t *testing.T) {
	t.Parallel()
	op := shared(t).asOperator(t)
	slug, _ := op.newTenant()
	keys := "/clusters/" + slug + "/keys"
	kiosks := []string{"KIOSK-West", "kiosk-west", "KİOSK-West", "\u212Aıoſk-west"}
	for _, name := range append([]string{"Kiösk-West", "Kio\u0308sk-Ost", "ΟΔΟΣ"}, kiosks...) {
		op.want(201, "POST "+keys, m{"name": name, "scopes": []string{"read"}})
	}
	for q, want := range map[string][]string{
		"kiosk-w": kiosks, "KIOSK-W": kiosks, "kİoſk-w": kiosks, "\u212Aıosk-w": kiosks,
		"KIÖSK": {"Kiösk-West", "Kio\u0308sk-Ost"}, "οδος": {"ΟΔΟΣ"}, "kiosk_w": nil,
	} {
		got := op.get(keys + "?q=" + url.QueryEscape(q)).column("name")
		if !slices.Equal(slices.Sorted(slices.Values(got)), slices.Sorted(slices.Values(want))) {
			t.Errorf("q=%s finds %q, want %q", q, got, want)
		}
	}
}
