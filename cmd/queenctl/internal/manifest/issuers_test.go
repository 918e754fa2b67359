package manifest

import (
	"fmt"
	"strings"
	"testing"
)

// issuerFile returns a file whose issuer has more fields in line 6, and a rule in line 9 after a valid one.
func issuerFile(fields, rule string) []byte {
	return fmt.Appendf(nil, `tenants:
  - slug: orders
    issuers:
      - name: corp
        issuer: https://id.example.com
        %s
        rules:
          - {name: first, claim: azp, value: checkout, roles: [viewer]}
          - {%s}
`, fields, rule)
}

func TestRulesAreReadAsWritten(t *testing.T) {
	t.Parallel()
	for rule, want := range map[string]string{
		`claim: a, value: "1.10"`:                              `"value":"1.10"`,
		`claim: a, value: 'true'`:                              `"value":"true"`,
		`claim: a, value: True`:                                `"value":true`,
		`claim: a, value: b, when: [{claim: c, value: false}]`: `"when":[{"claim":"c","value":false}]`,
		`claim: a, value: no`:                                  `"value":"no"`,
		`claim: a, value: 2030-01-01`:                          `"value":"2030-01-01"`,
		`claim: [z, a, z], prefix: "refs/*"`:                   `"claim":["z","a","z"],"prefix":"refs/*"`,
		`claim: [007], value: a`:                               `"claim":"007"`,
		`claim: a, value: b, when: [{claim: c, value: d}]`:     `"when":[{"claim":"c","value":"d"}]`,

		`claim: a, value: b, when: [], scopes: [], only: unrestricted, limits: {}`: `{"claim":"a","roles":["viewer"],"value":"b"}`,
		`claim: a, value: b, name: 1.10, limits: {max_req_per_sec: 010}`:           `"limits":{"max_req_per_sec":10},"name":"1.10"`,
	} {
		var f File
		if err := f.Add("f", issuerFile("audience: 0123", rule+", roles: [viewer]")); err != nil {
			t.Errorf("%s: %v", rule, err)
			continue
		}
		issuer := f.tenants[0].issuers[0].values
		if got := format(issuer["rules"].([]object)[1]); !strings.Contains(got, want) || issuer["audience"] != "0123" {
			t.Errorf("%s: got %s for audience %v, want %s", rule, got, issuer["audience"], want)
		}
	}
}

func TestMistakesInRulesNameTheirLine(t *testing.T) {
	t.Parallel()
	const valid = "claim: a, value: b, roles: [viewer], "
	for rule, want := range map[string]string{
		"claim: a, prefix: true":                        `prefix: true is not a string: write "true"`,
		"claim: a, value: 123":                          `write "123"`,
		"claim: a, prefix: 1.10":                        `write "1.10"`,
		"claim: a, value: ~":                            "value: has no value",
		"claim: a, value: [b, c]":                       "want one value",
		`claim: a, prefix: ""`:                          "want 1 to 512 characters",
		"claim: a, roles: [viewer]":                     "needs either value or prefix",
		"value: b, roles: [viewer]":                     "needs the field claim",
		"claim: a, value: b":                            "grants nothing",
		"claim: a, value: b, role: viewer":              `unknown field "role"`,
		valid + "prefix: b":                             "needs either value or prefix",
		valid + "clusters: []":                          "clusters: is empty",
		valid + "clusters: ":                            "clusters: want a list",
		valid + "only: {}":                              "only: allows nothing",
		valid + "when: ":                                "want a list whose entries begin with '- claim:'",
		valid + "when: {claim: c, value: d}":            "want a list",
		valid + "when: [{claim: c}]":                    "condition: needs either value or prefix",
		valid + "when: [{claim: c, value: 0}]":          `write "0"`,
		valid + "limits: {max_req_per_sec: 5}":          "name: is required in a rule with limits",
		valid + "name: First":                           `"First" is already the name of rules[0]`,
		valid + "partition_claim: sub":                  "partition_claim: needs only",
		valid + "partition_claim: ":                     "partition_claim: has no value",
		valid + "group: web":                            "group: needs partition_claim",
		valid + "name: second, limits: {max_queues: 5}": `unknown field "max_queues"`,
	} {
		err := new(File).Add("f", issuerFile("audience: a", rule))
		if err == nil || !strings.Contains(err.Error(), want) || !strings.Contains(err.Error(), "line 9") {
			t.Errorf("%s: got %v, want %s in line 9", rule, err, want)
		}
	}
}

func TestMistakesInIssuersAreRefused(t *testing.T) {
	t.Parallel()
	const audience = "audience: a\n        "
	for fields, want := range map[string]string{
		"active: true":                "line 4: issuer corp: needs the field audience",
		"audience: []":                "line 6: issuer corp: audience: want one value, or a list of 1 to 64",
		"audience: a, b":              "looks like several entries",
		audience + "algorithms: []":   "line 7: issuer corp: algorithms: is empty",
		audience + "jwks_url: id/key": "want a URL",
		audience + "jwks: {keys: []}": "at least one public key",

		audience + "jwks: {keys: [{kty: OKP, x: AA, d: secret}]}":                 "line 7: issuer corp: jwks: key 0: it is private",
		audience + "jwks: {keys: [{kty: OKP, kid: 1}]}":                           "kid must be a string",
		audience + "jwks: {keys: [{kty: OKP}]}\n        jwks_url: https://id/key": "cannot be combined with jwks_url",

		audience + "rules: []\n      - name: corp\n        issuer: https://other\n        audience: a":          "defined twice",
		audience + "rules: []\n      - name: twin\n        issuer: https://id.example.com\n        audience: b": "issuer corp has the same URL",
	} {
		err := new(File).Add("f", issuerFile(fields, "claim: a, value: b, roles: [viewer]"))
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "secret") {
			t.Errorf("%s: got %v, want %s", fields, err, want)
		}
	}
}

func TestOnlyDiscoveryNeedsAURL(t *testing.T) {
	t.Parallel()
	for fields, valid := range map[string]bool{"": false, "jwks_url: https://id/key\n        algorithms: [ES384]": true} {
		file := string(issuerFile("audience: a\n        "+fields, "claim: a, value: b, roles: [viewer]"))
		err := new(File).Add("f", []byte(strings.Replace(file, "https://id.example.com", "sts.example.com", 1)))
		if valid != (err == nil) || !valid && !strings.Contains(err.Error(), "needs jwks_url or jwks") {
			t.Errorf("%q: %v", fields, err)
		}
	}
}
