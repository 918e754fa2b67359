package manage

import (
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/queengate/queengate/wire"
)

func scanOptions(t *testing.T, members string) wire.ConfigureRequest {
	t.Helper()
	req, err := wire.ScanConfigure([]byte(`{"queue":"q",` + members + `}`))
	if err != nil {
		t.Fatal(err)
	}
	return req
}

func TestResetWarnings(t *testing.T) {
	t.Parallel()
	off := func(name string) string {
		return name + ` is now off, because this request reset the options that it omitted; set it again, and send "mode": "merge" to keep omitted options`
	}
	changed := func(names string) string {
		return `this request reset the options that it omitted, which changed ` + names + `; send "mode": "merge" to keep omitted options`
	}
	const retained = `"retentionEnabled":true,"retentionSeconds":60`
	for name, c := range map[string]struct {
		before, request string
		plan            string // what the plan's retention rules then set
		want            []string
	}{
		"encryption and others": {
			before: `"encryptionEnabled":true,"retryLimit":9,"retentionSinkHold":"s3"`, request: `"leaseTime":30`,
			want: []string{off("encryptionEnabled"), changed("retryLimit, retentionSinkHold")},
		},
		"mode replace":        {before: `"maxDeliveries":3`, request: `"mode":"replace"`, want: []string{off("maxDeliveries")}},
		"mode merge":          {before: `"maxDeliveries":3`, request: `"mode":"merge"`},
		"named options":       {before: `"maxDeliveries":3,"encryptionEnabled":true`, request: `"maxDeliveries":null,"encryptionEnabled":false`},
		"kept options":        {before: `"unordered":true,"maxLeases":2,"rateLimit":"1/s"`, request: `"leaseTime":30`},
		"the switch omitted":  {before: retained, request: `"retentionSeconds":60`, want: []string{off("retentionEnabled"), off("retentionSeconds")}},
		"an unused period":    {before: retained, request: `"retentionEnabled":false`, want: []string{changed("retentionSeconds")}},
		"restored by a plan":  {before: retained, request: `"leaseTime":30`, plan: retained},
		"changed by a plan":   {before: retained, request: `"leaseTime":30`, plan: `"retentionEnabled":true,"retentionSeconds":99`, want: []string{changed("retentionSeconds")}},
		"only the plan's own": {before: `"retryLimit":9`, request: `"leaseTime":30`, plan: retained, want: []string{changed("retryLimit")}},
	} {
		defaults := wire.DefaultOptions()
		first, req := scanOptions(t, c.before), scanOptions(t, c.request)
		before := first.Apply(defaults, defaults, wire.ConfigureReplace)
		after := req.Apply(before, defaults, wire.ConfigureReplace)
		if c.plan != "" {
			plan := scanOptions(t, c.plan)
			after = plan.Apply(after, defaults, wire.ConfigureMerge)
		}
		if got := resetWarnings(req, wire.ConfigureReplace, before, after); !slices.Equal(got, c.want) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestEveryOptionThatIsResetIsNamed(t *testing.T) {
	t.Parallel()
	req := scanOptions(t, `"options":{}`)
	for i := range reflect.TypeFor[wire.QueueOptions]().NumField() {
		before := wire.DefaultOptions()
		field := reflect.ValueOf(&before).Elem().Field(i)
		switch value := field.Interface().(type) {
		case bool:
			field.SetBool(!value)
		case int:
			field.SetInt(int64(value) + 1)
		default:
			field.SetString("x")
		}
		after := req.Apply(before, wire.DefaultOptions(), wire.ConfigureReplace)
		wasReset := !reflect.ValueOf(after).Field(i).Equal(field)
		name := reflect.TypeOf(before).Field(i).Name
		got := resetWarnings(req, wire.ConfigureReplace, before, after)
		if named := len(got) == 1 && strings.Contains(strings.ToLower(got[0]), strings.ToLower(name)); named != wasReset {
			t.Errorf("%s was reset: %t, but the warnings are %q", name, wasReset, got)
		}
	}
}
