package redispipe

import (
	"embed"
	"encoding/binary"
	"math"

	"github.com/redis/go-redis/v9"

	"github.com/queengate/queengate/quota/internal/decide"
)

//go:embed *.lua
var scriptFiles embed.FS

// sources holds the text of every script, for loading into Redis.
var sources []string

// The scripts. Each file describes its keys, arguments and reply.
var (
	Decide    = register(decide.Source())
	Names     = newScript("names.lua")
	Slots     = newScript("slots.lua")
	Heartbeat = newScript("beat.lua")
	Measured  = newScript("measured.lua")
	Month     = newScript("month.lua")
	Duty      = newScript("duty.lua")
	Refusals  = newScript("refusals.lua")
	Waitlist  = newScript("waitlist.lua")
)

func newScript(file string) *redis.Script {
	text, err := scriptFiles.ReadFile(file)
	if err != nil {
		panic(err) // the files are embedded
	}
	return register(decide.Prelude + string(text))
}

func register(source string) *redis.Script {
	sources = append(sources, source)
	return redis.NewScript(source)
}

// Packed is a list of numbers as scripts pack them: little-endian doubles.
type Packed []byte

func (p Packed) At(i int) int64 {
	return int64(math.Float64frombits(binary.LittleEndian.Uint64(p[8*i:])))
}
