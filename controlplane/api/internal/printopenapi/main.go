// Command printopenapi prints a gateway's two OpenAPI documents, from which the manual's API reference is built.
package main

import (
	"encoding/json"
	"log"
	"net/http"
	"net/http/httptest"
	"os"

	"github.com/queengate/queengate/controlplane/api"
	"github.com/queengate/queengate/wire"
)

func main() {
	queues := wire.OpenAPI(wire.OpenAPIInfo{Gateway: true, Serves: func(r *wire.Route) bool { return r.Class != wire.ClassBlocked }})
	// The control API builds its document from its route table, without a database.
	response := httptest.NewRecorder()
	request := httptest.NewRequest(http.MethodGet, wire.AdminPrefix+"/openapi.json", http.NoBody)
	control.New(control.Options{}).Admin().ServeHTTP(response, request)
	if response.Code != http.StatusOK {
		log.Fatalf("cannot build the control API's document: %s", response.Body)
	}
	if err := json.NewEncoder(os.Stdout).Encode(map[string]json.RawMessage{"queues": queues, "control": response.Body.Bytes()}); err != nil {
		log.Fatal(err)
	}
}
