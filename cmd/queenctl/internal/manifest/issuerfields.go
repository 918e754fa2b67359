package manifest

import (
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/queengate/queengate/internal/credentials/bearer"
	"github.com/queengate/queengate/internal/credentials/keyrules"
	"github.com/queengate/queengate/wire"
)

var issuerKind = &kind{"issuer", field{"name", readSlug}, []field{
	{"issuer", scalar(parseClaimText)},
	{"audience", readAudience},
	{"jwks_url", scalar(parseKeysURL)},
	{"jwks", readKeySet},
	{"algorithms", nonEmpty(list(16, enumOf[wire.IssuerConfig]("Algorithms")))},
	{"active", readBool},
	{"rules", keepNode},
}, []string{"issuer", "audience", "rules"}}

var conditionKind = &kind{"condition", field{}, []field{
	{"claim", readClaim},
	{"value", readClaimValue},
	{"prefix", readClaimPrefix},
}, []string{"claim"}}

var ruleKind = &kind{"rule", field{}, slices.Concat([]field{{"name", readLabel}}, conditionKind.fields, []field{
	{"when", keepNode},
	{"roles", list(16, enumOf[wire.ClaimRule]("Roles"))},
	{"scopes", list(16, enumOf[wire.ClaimRule]("Scopes"))},
	{"clusters", nonEmpty(list(64, parseSlug))},
	{"only", readRestriction},
	{"partition_claim", readClaim},
	{"group", readName},
	{"limits", readKeyLimits},
}), []string{"claim"}}

// The server's limits.
const (
	maxIssuers    = 8
	maxRules      = 64
	maxConditions = 8
	maxAudiences  = 64
	maxClaimDepth = 8
	maxURLLength  = 512
)

func issuerDefaults() values {
	return values{"jwks_url": nil, "jwks": nil, "algorithms": sortedSet([]string{"RS256", "ES256", "EdDSA"}), "active": true}
}

func issuerValues(i wire.Issuer) values {
	rules := []object{}
	for _, r := range i.Rules {
		rules = append(rules, ruleObject(r))
	}
	v := values{
		"issuer": i.Issuer, "audience": oneOrList(sortedSet(textsOf(i.Audience))), "algorithms": sortedSet(i.Algorithms),
		"active": i.Active == nil || *i.Active, "rules": rules,
	}
	if i.JWKSURL != "" {
		v["jwks_url"] = i.JWKSURL
	}
	if i.JWKS != nil {
		v["jwks"] = keySet(*i.JWKS)
	}
	return v
}

// ruleObject returns a rule without its empty fields. The rules of a file and of the server both pass through it.
func ruleObject(r wire.ClaimRule) object {
	v := conditionValues(wire.ClaimCondition{Claim: r.Claim, Value: r.Value, Prefix: r.Prefix})
	if r.Name != "" {
		v["name"] = r.Name
	}
	var when []object
	for _, c := range r.When {
		when = append(when, object{conditionKind, conditionValues(c)})
	}
	if when != nil {
		v["when"] = when
	}
	for name, items := range map[string][]string{"roles": r.Roles, "scopes": r.Scopes, "clusters": r.Clusters} {
		if len(items) > 0 {
			v[name] = sortedSet(items)
		}
	}
	if r.Only != nil {
		v["only"] = restrictionOf(r.Only)
	}
	if r.PartitionClaim != nil {
		v["partition_claim"] = oneOrList(textsOf(r.PartitionClaim))
	}
	if r.Group != "" {
		v["group"] = r.Group
	}
	limits := planLimits(maps.Clone(r.Limits))
	maps.DeleteFunc(limits, func(_ string, value *float64) bool { return value == nil })
	if len(limits) > 0 {
		v["limits"] = limits
	}
	return object{ruleKind, v}
}

func conditionValues(c wire.ClaimCondition) values {
	claim := oneOrList(textsOf(c.Claim))
	if c.Prefix != "" {
		return values{"claim": claim, "prefix": c.Prefix}
	}
	return values{"claim": claim, "value": c.Value}
}

// textsOf returns the strings of a decoded JSON string or list.
func textsOf(value any) (texts []string) {
	items, isList := value.([]any)
	if !isList {
		items = []any{value}
	}
	for _, item := range items {
		texts = append(texts, fmt.Sprint(item))
	}
	return texts
}

// oneOrList gives an audience or a claim its shortest form. An export quotes separators only inside a list.
func oneOrList(items []string) any {
	if len(items) == 1 && !strings.ContainsAny(items[0], listSeparators) {
		return items[0]
	}
	return items
}

// readOneOrList reads one value, or a list of up to most values, in their order.
func readOneOrList(n *yaml.Node, most int, convert func(string) (string, error)) ([]string, error) {
	if n.Kind == yaml.ScalarNode {
		n = &yaml.Node{Kind: yaml.SequenceNode, Content: []*yaml.Node{n}}
	}
	items, err := readOrderedList(n, convert)
	if err == nil && (len(items) == 0 || len(items) > most) {
		return nil, fmt.Errorf("want one value, or a list of 1 to %d", most)
	}
	return items, err
}

var parseClaimText = matching(`^\P{Cc}{1,512}$`, "1 to 512 characters without control characters")

func readAudience(n *yaml.Node) (any, error) {
	items, err := readOneOrList(n, maxAudiences, parseClaimText)
	return oneOrList(sortedSet(items)), err
}

func readClaim(n *yaml.Node) (any, error) {
	path, err := readOneOrList(n, maxClaimDepth, parseLabel)
	return oneOrList(path), err
}

// readClaimValue keeps true and "true" apart, as rules do.
func readClaimValue(n *yaml.Node) (any, error) {
	if n.Tag == "!!bool" {
		return readBool(n)
	}
	return readClaimPrefix(n)
}

// readClaimPrefix refuses what YAML reads as a boolean or a number. The author may mean a claim of that type, which would not match.
func readClaimPrefix(n *yaml.Node) (any, error) {
	if n.Tag == "!!bool" || n.Tag == "!!int" || n.Tag == "!!float" {
		return nil, fmt.Errorf("%s is not a string: write %[1]q if the token has it in quotes", n.Value)
	}
	return scalar(parseClaimText)(n)
}

const urlOrigin = `^https?://[^/?#@\s\p{Cc}]+`

var discoverable = regexp.MustCompile(urlOrigin + `(/[^?#\s\p{Cc}]*)?$`)

func parseKeysURL(text string) (string, error) {
	if len([]rune(text)) > maxURLLength {
		return "", fmt.Errorf("want at most %d characters", maxURLLength)
	}
	return matching(urlOrigin+`(/[^#\s\p{Cc}]*)?$`, "a URL that begins with https://")(text)
}

// nonEmpty refuses an empty list, for a field whose absence means "all".
func nonEmpty(read reader) reader {
	return func(n *yaml.Node) (any, error) {
		if n.Kind == yaml.SequenceNode && len(n.Content) == 0 {
			return nil, errors.New("is empty: list at least one entry, or remove the line to allow all")
		}
		return read(n)
	}
}

// keySet is the value of jwks.
type keySet wire.KeySet

// String names the keys, and has a hash of their content.
func (s keySet) String() string {
	var ids []string
	for _, key := range s.Keys {
		ids = append(ids, format(key["kid"]))
	}
	hash := sha256.Sum256([]byte(format(s.Keys)))
	return fmt.Sprintf("keys [%s] (SHA-256 %x)", strings.Join(ids, ", "), hash[:8])
}

func readKeySet(n *yaml.Node) (any, error) {
	nodes, _ := readMapping(n) // anything else has no keys
	keys := resolve(new(nodes["keys"]))
	if len(nodes) != 1 || keys.Kind != yaml.SequenceNode || len(keys.Content) == 0 {
		return nil, errors.New("want {keys: [...]} with at least one public key, as the provider publishes it")
	}
	var set keySet
	for i, node := range keys.Content {
		key, err := readWebKey(node)
		if err != nil {
			return nil, fmt.Errorf("keys[%d]: %w", i, err)
		}
		set.Keys = append(set.Keys, key)
	}
	return set, nil
}

func readWebKey(n *yaml.Node) (key map[string]any, _ error) {
	text, err := toJSON(n)
	if err != nil {
		return nil, err
	}
	if json.Unmarshal([]byte(text), &key) != nil {
		return nil, errors.New("want a JSON Web Key, with kty and its other fields")
	}
	if _, isText := key["kid"].(string); !isText && key["kid"] != nil {
		return nil, errors.New("kid must be a string: put it in quotes")
	}
	return key, nil
}

// readIssuer checks an issuer's entry, and replaces the node of its rules by their values.
func readIssuer(e *entry) error {
	if err := cmp.Or(e.require(), checkKeySource(e)); err != nil {
		return err
	}
	var rules []wire.ClaimRule
	objects := []object{}
	err := ruleKind.each(e.source, e.values["rules"].(*yaml.Node), func(item *entry) error {
		rule, err := readRule(item)
		if err != nil {
			return err
		}
		rules = append(rules, rule)
		if len(rules) > maxRules {
			return item.errorf("", "an issuer can have at most %d rules", maxRules)
		}
		if bad := keyrules.CheckRuleNames(rules); bad != nil {
			return item.errorf("name", "%s", bad.Reason)
		}
		objects = append(objects, ruleObject(rule))
		return nil
	})
	e.values["rules"] = objects
	return err
}

// checkKeySource makes the gateway's checks of where an issuer's keys come from.
func checkKeySource(e *entry) error {
	set, given := e.values["jwks"].(keySet)
	if !given && e.values["jwks_url"] == nil && !discoverable.MatchString(e.values.text("issuer")) {
		return e.errorf("issuer", "want a URL without a query, exactly as in the tokens' iss claim; any other iss needs jwks_url or jwks")
	}
	if !given {
		return nil
	}
	if e.values["jwks_url"] != nil {
		return e.errorf("jwks", "cannot be combined with jwks_url")
	}
	text, err := json.Marshal(set)
	if err == nil {
		algorithms := issuerDefaults().with(e.values)["algorithms"].([]string)
		err = bearer.CheckPublicSet(text, algorithms)
	}
	if err != nil {
		return e.errorf("jwks", "%w", err)
	}
	return nil
}

func readRule(e *entry) (rule wire.ClaimRule, _ error) {
	if err := checkCondition(e); err != nil {
		return rule, err
	}
	if list, given := e.values["when"].(*yaml.Node); given {
		var when []values
		err := conditionKind.each(e.source, list, func(item *entry) error {
			when = append(when, item.values)
			return checkCondition(item)
		})
		if err != nil {
			return rule, err
		}
		e.values["when"] = when
	}
	if err := keyFrom(e.values, &rule); err != nil {
		return rule, e.wrap("", err)
	}
	rights := slices.Concat(rule.Roles, rule.Scopes)
	bad := cmp.Or(keyrules.CheckPartitionClaim("", rule), keyrules.CheckRestriction("only", rule.Only, rights))
	switch {
	case len(rule.When) > maxConditions:
		return rule, e.errorf("when", "want at most %d conditions", maxConditions)
	case len(rights) == 0:
		return rule, e.errorf("", "grants nothing: give it roles or scopes")
	case bad != nil:
		return rule, e.errorf(bad.Field, "%s", bad.Reason)
	}
	return rule, nil
}

func checkCondition(e *entry) error {
	if (e.values["value"] == nil) == (e.values["prefix"] == nil) {
		return e.errorf("", "needs either value or prefix")
	}
	return e.require()
}
