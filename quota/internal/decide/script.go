package decide

import (
	"embed"
	"reflect"

	"github.com/queengate/queengate/quota/internal/limit"
)

//go:embed *.lua
var files embed.FS

// Prelude has the constants and functions that all scripts use.
//
//go:embed prelude.lua
var Prelude string

// parts lists the script's files in the order in which they are joined. Each may use the locals of those before it.
var parts = []string{
	"prelude.lua", "common.lua", "leases.lua", "overflow.lua", "bucket.lua", "share.lua", "bucket_store.lua", "rates.lua",
	"names.lua", "quotas.lua", "slots.lua", "main.lua",
}

// Source returns the script: the constants and layouts that it has in common with Go, followed by its files.
func Source() string {
	var w luaWriter
	w.linef("local SKIP, ENFORCE = %d, %d", Skip, Enforce)
	w.linef("local TOKEN = %d", limit.Token)
	w.linef("local MAX_LEASE_TTL, SPEND_TICK = %d, %d", MaxLeaseTTL.Microseconds(), limit.TimelineTick.Microseconds())
	w.linef("local BACKLOG_SECONDS = %d", limit.BacklogSeconds)
	w.linef("local SHARE_DIVISOR = %d", limit.ShareDivisor)
	w.linef("local SHARE_LINGER = %d", limit.ShareLinger.Microseconds())
	w.linef("local MAX_SHARE_FILL = %d", limit.MaxShareFill.Microseconds())

	w.keys(reflect.TypeFor[Keys]())
	w.decoder(reflect.TypeFor[Call]())
	w.encoder(reflect.TypeFor[Reply]())
	w.stored("bucket", reflect.TypeFor[storedBucket]())
	w.stored("lease", reflect.TypeFor[storedLease]())
	w.stored("share", reflect.TypeFor[storedShare]())
	w.stored("reservation", reflect.TypeFor[storedReservation]())

	for _, name := range parts {
		text, err := files.ReadFile(name)
		if err != nil {
			panic(err) // the files are embedded
		}
		w.linef("-- %s\n%s", name, text)
	}
	return w.String()
}
