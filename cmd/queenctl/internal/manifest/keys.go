package manifest

import (
	"cmp"
	"context"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/client/control"
	"github.com/queengate/queengate/internal/credentials/keyrules"
	"github.com/queengate/queengate/wire"
)

// clusterKeys are the keys of one cluster.
type clusterKeys struct {
	all     map[uuid.UUID]wire.APIKey
	current map[string][]wire.APIKey // by name: those that are neither revoked, expired nor replaced by a rotation
	caller  *wire.APIKey             // Server.APIKey; nil for an operator
}

// errTokenManagesNoKeys has the status of the refusal that an API key without the scope keys gets.
var errTokenManagesNoKeys = &control.Error{
	Status: http.StatusForbidden, Code: wire.Forbidden, Message: "a token cannot manage API keys; use an API key with the scope keys",
}

// loadKeys does not count a key as replaced once its successors have ended, since it may still be valid.
func (s *Server) loadKeys(ctx context.Context, cluster string) (clusterKeys, error) {
	if s.APIKey != "" && !strings.HasPrefix(s.APIKey, "qk_") {
		return clusterKeys{}, errTokenManagesNoKeys
	}
	all, err := control.Collect(s.Control.Keys(ctx, cluster, largePages()))
	keys := clusterKeys{all: map[uuid.UUID]wire.APIKey{}, current: map[string][]wire.APIKey{}}
	valid := func(k wire.APIKey) bool { return k.Status == "active" || k.Status == "pending" }
	for _, k := range all {
		keys.all[k.ID] = k
	}
	replaced := map[uuid.UUID]bool{uuid.Nil: true}
	for _, k := range all {
		for old := k.RotatedFrom; !replaced[old] && valid(k); old = keys.all[old].RotatedFrom {
			replaced[old] = true
		}
	}
	for _, k := range all {
		if valid(k) && !replaced[k.ID] {
			keys.current[k.Name] = append(keys.current[k.Name], k)
		}
		if strings.Contains(s.APIKey, "_"+k.PublicID+"_") {
			keys.caller = &k
		}
	}
	return keys, err
}

// find returns the key that an entry means, or nil. A public id also selects the key that has replaced it.
func (keys clusterKeys) find(e *entry) (*wire.APIKey, error) {
	candidates, id := keys.current[e.name], e.values.text("public_id")
	var ids []string
	for _, candidate := range candidates {
		for k, ok := candidate, true; ok; k, ok = keys.all[k.RotatedFrom] {
			if k.PublicID == id || id == "" && len(candidates) == 1 {
				return &candidate, nil
			}
		}
		ids = append(ids, candidate.PublicID)
	}
	switch {
	case id != "" && hasExpired(e): // createKey skips it
	case id != "":
		return nil, e.errorf("public_id", "no valid key has this name and id; to create one, remove the line and use a name of its own")
	case len(ids) > 0:
		return nil, e.errorf("", "several keys have this name (%s): choose one with public_id, or revoke the others", abbreviate(ids))
	}
	return nil, nil
}

// adopt handles an export from another installation, in which several keys have one name and ids that this cluster has never
// had. It gives each such entry the id of an equal key, and returns those for which a key must still be created.
func (keys clusterKeys) adopt(entries []*entry) (missing map[*entry]bool) {
	known, byName := map[string]bool{"": true}, map[string][]*entry{}
	for _, k := range keys.all {
		known[k.PublicID] = true
	}
	for _, e := range entries {
		byName[e.name] = append(byName[e.name], e)
	}
	missing = map[*entry]bool{}
	for name, group := range byName {
		if len(group) < 2 || slices.ContainsFunc(group, func(e *entry) bool { return known[e.values.text("public_id")] }) {
			continue
		}
		free := slices.Clone(keys.current[name])
		var unmatched []*entry
		for _, e := range group {
			if i := slices.IndexFunc(free, func(k wire.APIKey) bool { return describes(e, k) }); i >= 0 {
				e.values["public_id"] = free[i].PublicID
				free = slices.Delete(free, i, i+1)
			} else {
				unmatched = append(unmatched, e)
			}
		}
		for _, e := range unmatched {
			missing[e] = len(free) == 0 // otherwise it is not clear which key the entry means
		}
	}
	return missing
}

// describes reports whether an entry would create a key like k.
func describes(e *entry, k wire.APIKey) bool {
	wanted := entry{kind: keyKind, values: keyDefaults().with(e.values)}
	delete(wanted.values, "public_id")
	wanted.values["limits"] = setLimits(wanted.values["limits"].(planLimits))
	change, _ := wanted.compare(keyValues(k))
	return change == nil
}

// setLimits returns the limits as the server lists them for a key.
func setLimits(limits planLimits) planLimits {
	limits = maps.Clone(limits)
	maps.DeleteFunc(limits, func(_ string, value *float64) bool { return value == nil })
	return limits
}

// callerLast moves the caller's own key to the end, since the other entries are checked against the rights that it has now.
func (keys clusterKeys) callerLast(entries []*entry) []*entry {
	for i, e := range entries {
		if key, _ := keys.find(e); key != nil && keys.caller != nil && key.ID == keys.caller.ID {
			return slices.Concat(entries[:i], entries[i+1:], []*entry{e})
		}
	}
	return entries
}

func hasExpired(e *entry) bool {
	end, given := e.values["expires_at"].(time.Time)
	return given && end.Before(time.Now())
}

// checkManaged applies the server's rule for keys with the scope keys.
func (keys clusterKeys) checkManaged(e *entry, key wire.APIKey) error {
	if keys.caller == nil {
		return nil
	}
	if v := keyrules.Exceeds(key, *keys.caller); v != nil {
		return e.errorf(v.Field, "an API key cannot manage a key with more rights, and yours %s", v.Reason)
	}
	return nil
}

// check validates the key that an entry would result in.
func (keys clusterKeys) check(e *entry, result values) (key wire.APIKey, _ error) {
	if err := keyFrom(result, &key); err != nil {
		return key, e.wrap("", err)
	}
	switch bad := keyrules.CheckRestriction("only", key.Only, key.Scopes); {
	case bad != nil:
		field, _, _ := strings.Cut(bad.Field, "[") // the list has been sorted
		return key, e.errorf(field, "%s", bad.Reason)
	case len(key.Scopes) == 0:
		return key, e.errorf("scopes", "a new key needs at least one")
	case key.ExpiresAt != nil && key.NotBefore != nil && !key.ExpiresAt.After(*key.NotBefore):
		return key, e.errorf("expires_at", "must be after not_before")
	}
	return key, keys.checkManaged(e, key)
}

// reportOwnKeys finds the keys that a reverted list may have created. It compares the creator's name, which a rotation keeps.
func (d *differ) reportOwnKeys(ctx context.Context, c *clusterSpec) error {
	keys, err := d.loadKeys(ctx, c.name)
	if status(err) == http.StatusForbidden { // such a caller cannot have created keys
		return nil
	}
	if err != nil {
		return trouble(c.wrap("keys", err))
	}
	d.reportKeys(c, keys, func(k wire.APIKey) bool {
		return keys.caller != nil && k.Name != keys.caller.Name && k.CreatedBy != nil && k.CreatedBy.KeyName == keys.caller.Name
	})
	return nil
}

func (d *differ) reportKeys(c *clusterSpec, keys clusterKeys, isUnlisted func(wire.APIKey) bool) {
	for _, name := range slices.Sorted(maps.Keys(keys.current)) {
		for _, k := range keys.current[name] {
			if isUnlisted(k) {
				d.changes = append(d.changes, &Change{Kind: keyKind.name, Cluster: c.name, Name: name, PublicID: k.PublicID, Unlisted: true})
			}
		}
	}
}

func (d *differ) diffKeys(ctx context.Context, c *clusterSpec, t terms) (err error) {
	if c.complete[keyKind.plural()] == ownKeys && d.APIKey != "" {
		return d.reportOwnKeys(ctx, c)
	}
	var keys clusterKeys
	if c.lists(keyKind) && !t.isNew {
		if keys, err = d.loadKeys(ctx, c.name); err != nil {
			return trouble(c.wrap("keys", err))
		}
	}
	missing, listed := keys.adopt(c.contents[keyKind]), map[uuid.UUID]bool{}
	if keys.caller != nil { // a pipeline's own key is created by hand
		listed[keys.caller.ID] = true
	}
	named := map[string]bool{} // by an earlier entry
	for _, e := range keys.callerLast(c.contents[keyKind]) {
		switch key, findErr := keys.find(e); {
		case key != nil:
			listed[key.ID], err = true, d.updateKey(e, *key, keys)
		case findErr == nil || missing[e]:
			err = d.createKey(e, keys, !named[e.name] && keys.current[e.name] == nil)
		default:
			d.block(&Change{Kind: keyKind.name, Cluster: c.name, Name: e.name}, findErr)
			for _, k := range keys.current[e.name] {
				listed[k.ID] = true
			}
		}
		if named[e.name] = true; err != nil {
			return err
		}
	}
	if c.complete.has(keyKind.plural()) {
		d.reportKeys(c, keys, func(k wire.APIKey) bool { return !listed[k.ID] })
	}
	return nil
}

// createKey asks the server to refuse the key if unique is set and another run has taken the name meanwhile.
func (d *differ) createKey(e *entry, keys clusterKeys, unique bool) error {
	if hasExpired(e) {
		d.Notef("Warning: %v", e.errorf("expires_at", "has passed, so the key is not created; set a later time or remove the key"))
		return nil
	}
	delete(e.values, "public_id")
	in := wire.APIKeyCreate{Name: e.name, UniqueName: unique}
	_, err := keys.check(e, e.values)
	if err := cmp.Or(err, keyFrom(e.values, &in)); err != nil {
		return err
	}
	change, _ := e.compare(nil)
	for _, k := range keys.all {
		if k.Name == e.name && k.Status == "revoked" && change.Risks == nil {
			change.riskf("creates a revoked key again, with a new secret")
		}
	}
	d.add(change, func(ctx context.Context) error {
		ctx = context.WithoutCancel(ctx) // an interrupt must not lose the secret
		key, err := d.Control.CreateKey(ctx, e.cluster, in)
		if refusedField(err, http.StatusConflict, "name") && d.createdMeanwhile(ctx, e) {
			d.Notef("Another run has just created %s, and has its secret.", change)
			return nil
		}
		change.PublicID, change.Secret = key.PublicID, key.Key
		return err
	})
	return nil
}

func (d *differ) createdMeanwhile(ctx context.Context, e *entry) bool {
	keys, _ := d.loadKeys(ctx, e.cluster) // without them, the caller reports the conflict
	return slices.ContainsFunc(keys.current[e.name], func(k wire.APIKey) bool { return describes(e, k) })
}

func (d *differ) updateKey(e *entry, key wire.APIKey, keys clusterKeys) error {
	delete(e.values, "public_id")
	current := keyValues(key)
	if key.RotatedFrom != uuid.Nil { // the rotation has set new times
		if end, given := e.values["expires_at"].(time.Time); given && (key.ExpiresAt == nil || key.ExpiresAt.After(end)) {
			d.Notef("Warning: %v", e.errorf("expires_at", "key %s was rotated, and stays valid beyond this time", key.PublicID))
		}
		for _, name := range []string{"not_before", "expires_at"} {
			delete(e.values, name)
			delete(current, name)
		}
	}
	named, hasLimits := e.values["limits"].(planLimits)
	if hasLimits {
		e.values["limits"] = setLimits(named)
	}
	change, changed := d.compare(e, current, current, keyDefaults())
	if change == nil {
		return nil
	}
	for _, f := range change.Fields {
		if f.Field != "only" && f.Field != "limits" {
			d.block(change, e.errorf(f.Field, "the key has %s, which cannot be changed; add a key with another name, then revoke %s", cmp.Or(f.From, "none"), key.PublicID))
			return nil
		}
	}
	var patch wire.APIKeyPatch
	after, err := keys.check(e, keyValues(key).with(changed))
	if err := cmp.Or(err, keys.checkManaged(e, key), keyFrom(changed, &patch)); err != nil {
		return err
	}
	if patch.Limits != nil {
		patch.Limits = replacing(key.Limits, patch.Limits)
	}
	riskOmitted(change, "limits", key.Limits, wire.Limits(named))
	if v := keyrules.Exceeds(key, after); v != nil {
		change.riskf("refuses requests, since the key then %s", v.Reason)
	}
	if v := keyrules.Exceeds(after, key); v != nil {
		change.riskf("gives more rights to whoever holds key %s, which now %s", key.PublicID, v.Reason)
	}
	d.add(change, func(ctx context.Context) error {
		_, err := d.Control.UpdateKey(ctx, e.cluster, key.PublicID, patch)
		return err
	})
	return nil
}
