// Package decide is the Lua script that decides a request in Redis, and the data that Go exchanges with it.
// docs/design/quotas.md explains the design.
//
// Start with main.lua. call.go declares the call and the reply, and stored.go the values kept in Redis. Both languages get
// their layout from those structs: codec.go encodes them in Go, and luagen.go generates the Lua that reads and writes them.
// The field ShareNeed of a struct is the field share_need of a Lua table.
//
// Tokens are counted in whole millionths, and times in whole microseconds of Redis's clock. Lua has only doubles, so all
// intermediate results stay below 2^53, where doubles are exact.
//
// Redis reports errors by their line in the joined script. To print that script:
//
//	go test ./quota/internal/decide -v -run TestScriptAndStructs -print
package decide
