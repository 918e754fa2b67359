package e2e

import (
	"net/url"
	"slices"
	"testing"
)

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
