package api

import (
	"context"
	"net/http"
	"regexp"
	"time"

	"github.com/bizra/bizra/node/internal/auth"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
)

const fingerprintParam = "fingerprint"

var fingerprintPattern = regexp.MustCompile(`^[0-9A-Z]{4}(-[0-9A-Z]{4}){3}$`)

// grantRoutes returns the routes for grants and join requests. Grants need only the reader role, because readers can
// find the same data in the entries. Pending requests are in no entry, and need the operator role.
func (s *Server) grantRoutes() []route {
	return []route{
		viewRoute(s, auth.Reader, "/v1/access", "List invitations, keys and tokens, sorted by name", listGrants,
			afterCursor(), pageLimit()),
		viewRoute(s, auth.Reader, "/v1/access/{id}", "Get an invitation, key or token", getGrant,
			pathID("Name of the grant")).
			withErrors(http.StatusNotFound),
		get(auth.Operator, "/v1/access-requests", "List pending join requests from nodes without an invitation",
			wire.AccessRequests{}, s.listAccessRequests, param{
				in:   inQuery,
				name: fingerprintParam,
				description: "List only this request, and reserve a slot so that a later call finds it even during a " +
					"request flood",
				pattern:  fingerprintPattern,
				expected: "a fingerprint such as 7KQ2-M9XD-4TPA-W3HF",
			}),
	}
}

// listAccessRequests handles GET /v1/access-requests. It lists the pending join requests of all voters.
func (s *Server) listAccessRequests(r *http.Request, a args) (*reply, error) {
	return s.runInSlot(r.Context(), func(ctx context.Context) (*reply, error) {
		return jsonReply(s.backend.AccessRequests(ctx, a[fingerprintParam]))
	})
}

// listGrants handles GET /v1/access. It returns a page of invitations, keys and tokens, sorted by name.
func listGrants(v view, a args) (wire.Grants, error) {
	size, err := v.Ledger().Size()
	if err != nil {
		return wire.Grants{}, err
	}

	page := wire.Grants{Grants: []wire.Grant{}, AsOf: size}
	list, err := v.Registry().Grants(a[afterParam], a.limit()+1)
	if err != nil {
		return page, err
	}
	if len(list) > a.limit() {
		list = list[:a.limit()]
		page.Next = list[len(list)-1].Name
	}

	for i := range list {
		shown, err := v.toWireGrant(&list[i])
		if err != nil {
			return page, err
		}
		page.Grants = append(page.Grants, shown)
	}
	return page, nil
}

func getGrant(v view, a args) (wire.Grant, error) {
	record, err := v.Registry().Grant(a[idParam])
	if err != nil {
		return wire.Grant{}, err
	}
	return v.toWireGrant(record)
}

// toWireGrant converts a grant for the response. It also looks up who invited an operator, and how many leases a
// reusable invitation has now.
func (v view) toWireGrant(record *grant.Grant) (shown wire.Grant, err error) {
	now := time.Now().UnixMilli()
	shown = wire.Grant{
		Name:       record.Name,
		Kind:       string(record.Kind),
		Role:       string(record.Role),
		State:      string(record.StateAt(now)),
		Key:        record.Key.String(),
		Owner:      record.Owner,
		Operator:   record.IssuedBy.Operator.String(),
		Issued:     record.IssuedBy.Entry,
		Invitation: record.Invitation,
		Created:    optionalTime(record.CreatedMillis),
		Expires:    optionalTime(record.ExpiresMillis),
		Revoked:    optionalTime(record.RevokedMillis),
		Reusable:   record.Reusable,
		Uses:       record.Uses,
		Max:        record.Max,
		Leased:     record.Leased,
		Accepted:   record.Accepted,
		Label:      record.Label,
		Keys:       map[string]string{},
		Addresses:  record.Addresses,
		Agents:     record.Agents,
		Teams:      record.Teams,
		AcceptedBy: toWireIssuer(record.AcceptedBy),
		TeamsBy:    toWireIssuer(record.TeamsBy),
	}

	for purpose, key := range record.Keys {
		shown.Keys[string(purpose)] = key.String()
	}
	if record.Invitation != "" {
		shown.Via = record.Via.String()
	}
	if record.Role == grant.Operator && record.Invitation != "" {
		invitation, err := v.Registry().Invitation(record.Via)
		if err != nil {
			return shown, err
		}
		shown.InvitedBy = toWireIssuer(&invitation.IssuedBy)
	}
	if record.Reusable {
		shown.Uses, err = v.Registry().CountLeases(record.Key, now)
	}
	return shown, err
}

func toWireIssuer(issuer *grant.Issuer) *wire.Issuer {
	if issuer == nil {
		return nil
	}
	return &wire.Issuer{Operator: issuer.Operator.String(), Entry: issuer.Entry}
}

// optionalTime formats Unix milliseconds. It returns "" for 0.
func optionalTime(millis int64) string {
	if millis == 0 {
		return ""
	}
	return outcome.Time(millis).String()
}
