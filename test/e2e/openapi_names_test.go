package e2e

import (
	"cmp"
	"encoding/json"
	"net/http"
	"path"
	"regexp"
	"strings"
	"testing"

	"github.com/queengate/queengate/internal/testkit"
)

// namedSchema has the parts of a schema from which oapi-codegen derives Go names.
type namedSchema struct {
	Ref        string `json:"$ref"`
	GoName     string `json:"x-go-name"`
	Enum       []any
	Items      *namedSchema
	AllOf      []namedSchema
	Properties map[string]namedSchema
}

type namedDocument struct {
	Components struct{ Schemas map[string]namedSchema }
	Paths      map[string]map[string]struct {
		OperationID string
		Parameters  []struct {
			Name, In string
			Schema   namedSchema
		}
	}
}

var wordStart = regexp.MustCompile(`(^|[^A-Za-z0-9]+)[A-Za-z0-9]`)

func goName(name string) string {
	return wordStart.ReplaceAllStringFunc(name, func(s string) string { return strings.ToUpper(s[len(s)-1:]) })
}

// goNames follows the naming rules of oapi-codegen 2.9.
type goNames struct {
	*testing.T
	doc   namedDocument
	taken map[string]string
}

func (n goNames) take(name, by string) {
	if first, ok := n.taken[name]; ok && first != by {
		n.Errorf("%s and %s are both %s in a generated Go client; give the schema an x-go-name", first, by, name)
	}
	n.taken[name] = by
}

// takeMembers claims the fields of a type and the types of its inline enums.
func (n goNames) takeMembers(name, at string, s namedSchema) {
	for _, part := range s.AllOf {
		if part.Ref != "" {
			part = n.doc.Components.Schemas[path.Base(part.Ref)]
		}
		n.takeMembers(name, at, part)
	}
	if s.Items != nil {
		n.takeMembers(name, at, *s.Items)
	}
	for property, member := range s.Properties {
		n.take(name+"."+cmp.Or(member.GoName, goName(property)), at+"."+property)
		if member.Enum != nil || member.Items != nil && member.Items.Enum != nil {
			n.take(name+goName(property), at+"."+property)
		}
		n.takeMembers(name+goName(property), at+"."+property, member)
	}
}

func TestOpenAPINamesDoNotCollideInGo(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	c := shared(t).proc.Credentials
	for _, url := range []string{c.GatewayURL, c.BrokerURL, c.GatewayURL + "/api/admin/v1"} {
		resp, err := http.Get(url + "/openapi.json")
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		n := goNames{T: t, taken: map[string]string{}}
		if err := json.NewDecoder(resp.Body).Decode(&n.doc); err != nil || len(n.doc.Paths) == 0 {
			t.Fatalf("%s serves no document: %v", url, err)
		}
		for name := range strings.FieldsSeq("Client ClientOption ClientInterface ClientWithResponses RequestEditorFn") {
			n.take(name, "the generator's own type")
		}
		for name, schema := range n.doc.Components.Schemas {
			typeName := cmp.Or(schema.GoName, goName(name))
			n.take(typeName, "schema "+name)
			n.takeMembers(goName(name), "schema "+name, schema)
		}
		for _, methods := range n.doc.Paths {
			for _, op := range methods {
				name, by, parameters := goName(op.OperationID), "operation "+op.OperationID, map[string]namedSchema{}
				for _, suffix := range []string{"Response", "Params", "JSONBody", "JSONRequestBody"} {
					n.take(name+suffix, by)
				}
				for _, p := range op.Parameters {
					if p.In != "path" {
						parameters[p.Name] = p.Schema
					}
				}
				n.takeMembers(name+"Params", by, namedSchema{Properties: parameters})
			}
		}
	}
}
