package control

import (
	"cmp"
	"encoding/json"
	"maps"
	"net/http"
	"reflect"
	"strconv"
	"strings"

	"github.com/danielgtaylor/huma/v2"

	"github.com/queengate/queengate/controlplane/login"
	"github.com/queengate/queengate/wire"
)

// errorBody documents the output of wire.Error.AppendJSON.
type errorBody struct {
	Error        string `json:"error"`
	Code         string `json:"code"`
	Field        string `json:"field,omitzero" doc:"The body field, query parameter or header at fault."`
	Reason       string `json:"reason,omitzero" doc:"Why a token with a valid signature was refused."`
	RequestID    string `json:"request_id"`
	Retryable    bool   `json:"retryable"`
	RetryAfterMS int64  `json:"retry_after_ms"`
	Outcome      string `json:"outcome" enum:"none,unknown"`
	Docs         string `json:"docs,omitzero" doc:"The path at which the gateway explains the code."`
	PaymentURL   string `json:"payment_url,omitzero" doc:"With payment_required in the console API: a link to the payment page."`
	StatusReason string `json:"status_reason,omitzero" doc:"With cluster_suspended, for members."`
	SupportURL   string `json:"support_url,omitzero" doc:"With cluster_suspended, for members."`
}

var parameterDocs = map[string]string{
	"tenant":              "Slug or id.",
	"cluster":             "Slug or id.",
	"key":                 "Id or public id.",
	"q":                   "Text to search for, ignoring case.",
	"limit":               "Page size, from 1 to 1000. Default: 100.",
	"after":               "The next value of the previous page, or the cursor of a feed.",
	"limit_name":          "The short name of a plan's limit, such as msgs or payload.",
	"actor":               "An actor's kind, id, email address or name. If no actor has that whole name, a part of one.",
	"creator":             "Email address or id of a user, or id of an API key.",
	"disable_issuers":     "true also disables the tenant's issuers that the member created or changed.",
	"disable_webhooks":    "true also disables the webhooks that the member created or changed.",
	"revoke_keys":         "true also revokes the API keys that the member created.",
	"from":                "RFC 3339 time, inclusive.",
	"to":                  "RFC 3339 time, exclusive.",
	"group":               "minute, hour, day (default) or month.",
	"window":              "5m (default), 1h or 24h.",
	"by":                  "op, key or op,key.",
	"format":              "json (default) or csv.",
	"month":               "Such as 2030-01.",
	"after_id":            "The highest id already read.",
	"force":               "true forgets the tenant at once and leaves its messages in the cell. Use it only if the cell is lost.",
	"If-None-Match":       "With *, the request fails with 412 if the resource exists.",
	"If-Match":            "The resource's ETag. The request fails with 412 if the resource has changed.",
	idempotencyHeader:     "For 24 hours, repeating the request with the same key returns the first response.",
	wire.HeaderActCluster: "Slug or id of the cluster. Needed on a shared host by users with several clusters.",
}

func (a *API) serveOpenAPI(w http.ResponseWriter, r *http.Request) {
	if doc, err := a.openAPI(); err != nil {
		a.writeError(w, r, err)
	} else {
		writeJSON(w, http.StatusOK, doc)
	}
}

func (a *API) buildOpenAPI() ([]byte, error) {
	doc := &huma.OpenAPI{
		OpenAPI: "3.1.0",
		Info:    &huma.Info{Title: "Queengate admin and console API", Version: a.opts.Version},
		Components: &huma.Components{Schemas: newSchemas(a.routes), SecuritySchemes: map[string]*huma.SecurityScheme{
			"operatorKey": {Type: "http", Scheme: "bearer", BearerFormat: "qa_..."},
			"apiKey":      {Type: "http", Scheme: "bearer", BearerFormat: "qk_..."},
			"token":       {Type: "http", Scheme: "bearer", BearerFormat: "JWT"},
			"session":     {Type: "apiKey", In: "cookie", Name: "queen_session", Description: "Set by POST /auth/login; named __Host-queen_session on HTTPS."},
		}},
	}
	for _, rt := range a.routes {
		for _, console := range []bool{false, true} {
			if rt.path(console) != "" {
				doc.AddOperation(a.operation(doc.Components.Schemas, &rt, console))
			}
		}
	}
	for _, rt := range login.Routes() {
		doc.AddOperation(describe(doc.Components.Schemas, rt))
	}
	return json.Marshal(doc)
}

// describe returns the parts of an operation that the login routes and the control routes have in common.
func describe(schemas huma.Registry, rt login.Route) *huma.Operation {
	content := func(t reflect.Type) map[string]*huma.MediaType {
		if t == nil || t == emptyBody {
			return nil
		}
		return map[string]*huma.MediaType{"application/json": {Schema: schemas.Schema(t, true, "")}}
	}
	status := cmp.Or(rt.Status, http.StatusOK)
	short := strings.NewReplacer(wire.AdminPrefix, "", "/api", "", "{", "by-", "}", "").Replace(rt.Path)
	op := &huma.Operation{
		Method: rt.Method, Path: rt.Path, Summary: rt.Summary,
		OperationID: strings.ToLower(rt.Method) + strings.ReplaceAll(short, "/", "-"),
		Tags:        strings.Split(short, "/")[1:2],
		Responses: map[string]*huma.Response{
			strconv.Itoa(status): {Description: http.StatusText(status), Content: content(rt.Out)},
			"default":            {Description: "Error", Content: content(reflect.TypeFor[errorBody]())},
		},
	}
	if body := content(rt.In); body != nil {
		op.RequestBody = &huma.RequestBody{Required: true, Content: body}
	}
	if !rt.Public {
		op.Security = []map[string][]string{{"session": {}}}
	}
	for segment := range strings.SplitSeq(rt.Path, "/") {
		if strings.HasPrefix(segment, "{") {
			addParameter(op, "path", strings.Trim(segment, "{}"))
		}
	}
	for _, name := range rt.Query {
		addParameter(op, "query", name)
	}
	return op
}

func (a *API) operation(schemas huma.Registry, rt *route, console bool) *huma.Operation {
	op := describe(schemas, login.Route{
		Method: rt.method, Path: rt.path(console), Summary: rt.summary, Status: rt.status, Query: rt.query, In: rt.handler.in, Out: rt.handler.out,
	})
	for _, p := range op.Parameters {
		p.Description = cmp.Or(rt.parameterDocs[p.Name], p.Description)
	}
	if ok := op.Responses["200"]; rt.text != "" {
		content := map[string]*huma.MediaType{rt.text: {Schema: &huma.Schema{Type: huma.TypeString}}}
		maps.Copy(content, ok.Content)
		ok.Content = content
	}
	if in := rt.handler.in; op.RequestBody != nil && rt.method == http.MethodPost && in.Kind() == reflect.Struct {
		op.RequestBody.Required = len(schemas.Schema(in, false, "").Required) > 0 // readBody reads no body as {}
	}
	if console && rt.apiKeys {
		op.Security = append(op.Security, map[string][]string{"apiKey": {"read"}})
	}
	if console && rt.tokens {
		op.Security = append(op.Security, map[string][]string{"token": {"read"}})
	}
	if console && rt.keyManagers {
		op.Security = append(op.Security, map[string][]string{"apiKey": {"keys"}})
	}
	if console && rt.keyScope != "" {
		op.Security = append(op.Security, map[string][]string{"apiKey": {rt.keyScope}})
	}
	if rt.writes() {
		addParameter(op, "header", idempotencyHeader)
		if a.resourceRoute(rt, console) != nil {
			addParameter(op, "header", "If-Match")
		}
		if rt.upserts {
			addParameter(op, "header", "If-None-Match")
		}
	}
	if console {
		addParameter(op, "header", wire.HeaderActCluster)
		op.Description = "Needs " + roleDescriptions[rt.role] + "."
		if rt.freshLogin {
			op.Description += " The login must be at most five minutes old."
		}
		if rt.whileSuspended || rt.role == roleOwner {
			op.Description += " Works while the cluster is suspended."
		}
		if rt.clusterAdmins {
			op.Description += " Other admins get the part about their cluster, unless it is suspended."
		}
		if rt.withoutCluster {
			op.Description += " After the tenant's last cluster is deleted, its admins and the owners keep access."
		}
		return op
	}
	op.Security = append(op.Security, map[string][]string{"operatorKey": rt.scope.names()})
	if rt.orScope != 0 {
		op.Security = append(op.Security, map[string][]string{"operatorKey": rt.orScope.names()})
	}
	return op
}

func addParameter(op *huma.Operation, in, name string) {
	op.Parameters = append(op.Parameters, &huma.Param{
		In: in, Name: name, Required: in == "path", Description: parameterDocs[name], Schema: &huma.Schema{Type: huma.TypeString},
	})
}
