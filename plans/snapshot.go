package plans

import (
	"cmp"
	"crypto/sha256"
	"crypto/subtle"
	"maps"
	"slices"
	"time"

	"github.com/google/uuid"
)

// Snapshot is a consistent view of the control database. Immutable; safe for concurrent use. Callers must not modify what
// its methods return. The zero Snapshot is empty.
type Snapshot struct {
	seq       int64
	byID      shardedMap[uuid.UUID, Cluster]
	bySlug    shardedMap[string, Cluster]
	ordered   []*Cluster // by slug
	keys      shardedMap[uuid.UUID, Key]
	byHash    shardedMap[[sha256.Size]byte, Key]
	roles     userGrants
	operators map[uuid.UUID]bool
	revoked   map[string]time.Time    // token id to its expiry
	issuers   map[uuid.UUID][]*Issuer // by tenant, a few each
	cutoffs   map[cutoffKey]time.Time
	cells     map[string]*Cell
	plans     map[string]*Plan
	domains   map[string]uuid.UUID // verified custom domains and their clusters
}

// ClusterBySlug returns the cluster, or nil.
func (s *Snapshot) ClusterBySlug(slug string) *Cluster { return s.bySlug.get(slug) }

// ClusterByID returns the cluster, or nil.
func (s *Snapshot) ClusterByID(id uuid.UUID) *Cluster { return s.byID.get(id) }

// KeyByHash returns the live (not revoked) key with that SHA-256, or nil. Expiry is the caller's to check.
func (s *Snapshot) KeyByHash(hash [sha256.Size]byte) *Key {
	k := s.byHash.get(hash)
	// A map lookup is not constant-time, so the deciding comparison is made here.
	if k == nil || subtle.ConstantTimeCompare(k.Hash[:], hash[:]) != 1 {
		return nil
	}
	return k
}

// KeyByID returns the live (not revoked) key, or nil.
func (s *Snapshot) KeyByID(id uuid.UUID) *Key { return s.keys.get(id) }

// RoleOf returns the user's roles on the cluster (a set; a user may hold several), empty when none.
func (s *Snapshot) RoleOf(user, cluster uuid.UUID) []Role { return s.roles.roles(user, cluster) }

// Operator reports whether the user is an operator of the service. A cell must also allow operators.
func (s *Snapshot) Operator(user uuid.UUID) bool { return s.operators[user] }

// Revoked reports whether the token id was revoked.
func (s *Snapshot) Revoked(jti string) bool {
	_, revoked := s.revoked[jti]
	return revoked
}

// Issuer returns the tenant's active issuer whose "iss" matches exactly, or nil.
func (s *Snapshot) Issuer(tenant uuid.UUID, iss string) *Issuer {
	for _, i := range s.issuers[tenant] {
		if i.URL == iss {
			return i
		}
	}
	return nil
}

// TokensSince returns the time before which issued tokens are revoked, for a tenant, a user, an issuer or one subject of an
// issuer; zero if there is none.
func (s *Snapshot) TokensSince(of uuid.UUID, subject string) time.Time {
	if len(s.cutoffs) == 0 {
		return time.Time{}
	}
	return s.cutoffs[cutoffKey{of: of, subject: subject}]
}

// RolesSince returns the time before which the user's tokens lose the roles that they claim on the cluster; zero if there is
// none.
func (s *Snapshot) RolesSince(user, cluster uuid.UUID) time.Time {
	if len(s.cutoffs) == 0 {
		return time.Time{}
	}
	return s.cutoffs[cutoffKey{of: cluster, user: user}]
}

// Cell returns the cell, or nil.
func (s *Snapshot) Cell(slug string) *Cell { return s.cells[slug] }

// Cells returns a new slice of all cells in slug order.
func (s *Snapshot) Cells() []*Cell {
	return slices.SortedFunc(maps.Values(s.cells), func(a, b *Cell) int { return cmp.Compare(a.Slug, b.Slug) })
}

// Plan returns the plan as the catalogue has it, or nil.
func (s *Snapshot) Plan(code string) *Plan { return s.plans[code] }

// Clusters returns all clusters in slug order.
func (s *Snapshot) Clusters() []*Cluster { return s.ordered }

// Seq is the sequence of the last change the snapshot holds.
func (s *Snapshot) Seq() int64 { return s.seq }

// Grant is a user's roles on a cluster.
type Grant struct {
	User, Cluster uuid.UUID
	Roles         []Role
}

// Contents are the rows of a snapshot that is built without a database, as in tests.
type Contents struct {
	Seq       int64
	Clusters  []*Cluster // with their effective limits
	Keys      []*Key     // with Hash and Cluster
	Grants    []Grant
	Operators []uuid.UUID
	Revoked   []string // token ids
	Issuers   []*Issuer
	Cutoffs   []Cutoff
	Cells     []*Cell
	Plans     []*Plan
}

// NewSnapshot returns a snapshot of the contents, which must not be changed afterwards.
func NewSnapshot(f Contents) *Snapshot {
	s := &Snapshot{
		seq: f.Seq, ordered: slices.Clone(f.Clusters), roles: userGrants{},
		operators: map[uuid.UUID]bool{}, revoked: map[string]time.Time{}, cells: map[string]*Cell{}, plans: map[string]*Plan{},
		issuers: map[uuid.UUID][]*Issuer{}, cutoffs: indexCutoffs(f.Cutoffs),
	}
	setID, setSlug, setKey, setHash := s.byID.edit(), s.bySlug.edit(), s.keys.edit(), s.byHash.edit()
	for _, c := range f.Clusters {
		setID(c.ID, c)
		setSlug(c.Slug, c)
	}
	slices.SortFunc(s.ordered, compareSlugs)
	for _, k := range f.Keys {
		setKey(k.ID, k)
		setHash(k.Hash, k)
	}
	for _, g := range f.Grants {
		others := slices.DeleteFunc(s.roles[g.User], func(earlier Grant) bool { return earlier.Cluster == g.Cluster })
		s.roles[g.User] = append(others, g)
	}
	s.roles.sort()
	for _, u := range f.Operators {
		s.operators[u] = true
	}
	for _, jti := range f.Revoked {
		s.revoked[jti] = time.Time{}
	}
	for _, i := range f.Issuers {
		s.issuers[i.Tenant] = append(s.issuers[i.Tenant], i)
	}
	for _, c := range f.Cells {
		s.cells[c.Slug] = c
	}
	for _, p := range f.Plans {
		s.plans[p.Code] = p
	}
	return s
}

func compareSlugs(a, b *Cluster) int { return cmp.Compare(a.Slug, b.Slug) }
