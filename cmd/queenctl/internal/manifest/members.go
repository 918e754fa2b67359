package manifest

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"

	"go.yaml.in/yaml/v3"

	"github.com/queengate/queengate/internal/settings/parse"
	"github.com/queengate/queengate/wire"
)

var memberKind = &kind{"member", field{"email", scalar(parse.Email)}, []field{{"role", readRoles}}, []string{"role"}}

// readRoles accepts one role or a list of them.
func readRoles(n *yaml.Node) (any, error) {
	if n.Kind == yaml.ScalarNode {
		n = &yaml.Node{Kind: yaml.SequenceNode, Content: []*yaml.Node{n}}
	}
	roles, err := readList(n, enumOf[wire.InviteCreate]("Role"))
	if err == nil && len(roles) == 0 {
		err = errors.New("want at least one role")
	}
	return sortedSet(roles), err
}

// clusterMembers has the roles of a cluster's members and of its pending invitations, by email address.
type clusterMembers struct{ joined, invited map[string][]string }

func (s *Server) loadMembers(ctx context.Context, cluster string) (clusterMembers, error) {
	people := clusterMembers{map[string][]string{}, map[string][]string{}}
	for invite, err := range s.Control.Invites(ctx, cluster, largePages()) { // first, so that one that is accepted meanwhile is seen
		if err != nil {
			return people, err
		}
		people.invited[invite.Email] = []string{invite.Role}
	}
	for member, err := range s.Control.Members(ctx, cluster, largePages()) {
		if err != nil {
			return people, err
		}
		people.joined[member.Email] = sortedSet(member.Roles)
	}
	return people, nil
}

// diffMembers leaves the members alone unless the file has that list, even if it is exact.
func (d *differ) diffMembers(ctx context.Context, c *clusterSpec, t terms) (err error) {
	entries, listed := c.contents[memberKind]
	if !listed {
		return nil
	}
	var people clusterMembers
	if !t.isNew {
		people, err = d.loadMembers(ctx, c.name)
		if status(err) == http.StatusForbidden {
			err = fmt.Errorf("%w; '--skip members' leaves them out", err)
		}
		if err != nil {
			return trouble(c.wrap("members", err))
		}
	}
	for _, e := range adminsFirst(entries) {
		if roles, joined := people.joined[e.name]; joined {
			d.updateMember(e, roles)
		} else {
			d.invite(e, people.invited[e.name], t)
		}
	}
	everyone := slices.Collect(maps.Keys(merged(people.joined, people.invited)))
	d.reportUnlisted(c, memberKind, unlisted(everyone, entries))
	return nil
}

// adminsFirst lets a file replace the last admin, whose role the server changes only once there is another.
func adminsFirst(entries []*entry) []*entry {
	var admins, others []*entry
	for _, e := range entries {
		if slices.Contains(e.roles(), "admin") {
			admins = append(admins, e)
		} else {
			others = append(others, e)
		}
	}
	return append(admins, others...)
}

func (e *entry) roles() []string { return e.values["role"].([]string) }

func (d *differ) updateMember(e *entry, roles []string) {
	if change, _ := e.compare(values{"role": roles}); change != nil {
		d.add(change, func(ctx context.Context) error { return d.setRoles(ctx, e) })
	}
}

func (d *differ) setRoles(ctx context.Context, e *entry) error {
	_, err := d.Control.SetMember(ctx, e.cluster, wire.MemberGrant{Email: e.name, Roles: e.roles()})
	return err
}

// invite sends no second invitation while one with a listed role is pending. An invitation has one role, so a later apply adds the others.
func (d *differ) invite(e *entry, pending []string, t terms) {
	if pending != nil && slices.Contains(e.roles(), pending[0]) {
		return
	}
	change, _ := e.compare(nil)
	if !t.isNew { // the person may have been removed on purpose
		change.riskf("gives this person access")
	}
	d.add(change, func(ctx context.Context) error {
		ctx = context.WithoutCancel(ctx) // an interrupt must not lose the link
		invite, err := d.Control.Invite(ctx, e.cluster, wire.InviteCreate{Email: e.name, Role: e.roles()[0]})
		if err != nil {
			return err
		}
		if link := invite.Link; link != nil && !link.Mailed {
			change.Secret = link.URL
			d.Notef("No email was sent to %s, so pass on the link that is the secret of %s.", e.name, change)
		}
		if invite.Status == "added" && len(e.roles()) > 1 {
			return d.setRoles(ctx, e)
		}
		return nil
	})
}
