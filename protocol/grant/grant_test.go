package grant_test

import (
	"testing"

	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
)

func TestGrant_IsLogin(t *testing.T) {
	withApprover := map[grant.Purpose]federation.Key{grant.ApproverKey: {1}}
	for name, c := range map[string]struct {
		grant grant.Grant
		want  bool
	}{
		"a reader":                      {grant.Grant{Role: grant.Reader}, true},
		"an operator":                   {grant.Grant{Role: grant.Operator}, true},
		"an approver with a second key": {grant.Grant{Role: grant.Approver, Keys: withApprover}, true},
		"a workstation's approver key":  {grant.Grant{Role: grant.Approver}, false},
		"a workstation":                 {grant.Grant{Role: grant.Workstation, Keys: withApprover}, false},
		"an agent":                      {grant.Grant{Role: grant.Agent}, false},
	} {
		if got := c.grant.IsLogin(); got != c.want {
			t.Errorf("IsLogin of %s = %t, want %t", name, got, c.want)
		}
	}
}

func TestGrant_StateAndRoleAt(t *testing.T) {
	const now = 100
	for name, c := range map[string]struct {
		grant grant.Grant
		state grant.State
		role  grant.Role
	}{
		"about to expire": {
			grant.Grant{State: grant.Active, Role: grant.Reader, ExpiresMillis: now + 1}, grant.Active, grant.Reader,
		},
		"expired":             {grant.Grant{State: grant.Active, Role: grant.Reader, ExpiresMillis: now}, grant.Expired, ""},
		"lapsed":              {grant.Grant{State: grant.Active, Leased: true, ExpiresMillis: now}, grant.Lapsed, ""},
		"revoked and expired": {grant.Grant{State: grant.Revoked, ExpiresMillis: now}, grant.Revoked, ""},
		"closed and expired":  {grant.Grant{State: grant.Closed, ExpiresMillis: now}, grant.Closed, ""},
		"a region":            {grant.Grant{State: grant.Active, Role: grant.Region}, grant.Active, ""},
		"a pending voter":     {grant.Grant{State: grant.Pending, Role: grant.Voter}, grant.Pending, ""},
		"a revoked voter":     {grant.Grant{State: grant.Revoked, Role: grant.Voter, Accepted: true}, grant.Revoked, ""},
		"a pending operator":  {grant.Grant{State: grant.Pending, Role: grant.Operator, Accepted: true}, grant.Pending, ""},
		"an accepted voter": {
			grant.Grant{State: grant.Pending, Role: grant.Voter, Accepted: true}, grant.Pending, grant.ReadReplica,
		},
		"an unused invitation": {
			grant.Grant{State: grant.Active, Kind: grant.KindInvitation, Role: grant.Reader, Max: 1}, grant.Active, "",
		},
		"a used invitation": {
			grant.Grant{State: grant.Active, Kind: grant.KindInvitation, Max: 1, Uses: 1}, grant.Used, "",
		},
		"a reusable invitation": {
			grant.Grant{State: grant.Active, Kind: grant.KindInvitation, Max: 1, Uses: 1, Reusable: true}, grant.Active, "",
		},
	} {
		if state, role := c.grant.StateAt(now), c.grant.RoleAt(now); state != c.state || role != c.role {
			t.Errorf("%s: got state %q and role %q, want %q and %q", name, state, role, c.state, c.role)
		}
	}
}
