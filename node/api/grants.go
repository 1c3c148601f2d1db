package api

import (
	"net/http"
	"time"

	"github.com/bizra/bizra/fsm/grant"
	"github.com/bizra/bizra/fsm/outcome"
	"github.com/bizra/bizra/node/access"
	"github.com/bizra/bizra/sdk/wire"
)

// grantRoutes are for readers, who can find the same in the entries.
func (s *Server) grantRoutes() []route {
	return []route{
		read(s, access.Reader, "/v1/access", "List the invitations, keys and tokens, sorted by name", listGrants,
			after(), pageLimit()),
		read(s, access.Reader, "/v1/access/{id}", "Get an invitation, a key or a token", oneGrant, id("Its name")).
			or(http.StatusNotFound),
	}
}

func listGrants(v view, a args) (wire.Grants, error) {
	page := wire.Grants{Grants: []wire.Grant{}}
	list, err := v.Grants(a[afterParam], a.limit()+1)
	if err != nil {
		return page, err
	}
	if len(list) > a.limit() {
		list = list[:a.limit()]
		page.Next = list[len(list)-1].Name
	}

	for i := range list {
		shown, err := v.showGrant(&list[i])
		if err != nil {
			return page, err
		}
		page.Grants = append(page.Grants, shown)
	}
	return page, nil
}

func oneGrant(v view, a args) (wire.Grant, error) {
	g, err := v.Grant(a[idParam])
	if err != nil {
		return wire.Grant{}, err
	}
	return v.showGrant(g)
}

func (v view) showGrant(g *grant.Grant) (shown wire.Grant, err error) {
	now := time.Now().UnixMilli()
	shown = wire.Grant{
		Name:       g.Name,
		Kind:       string(g.Kind),
		Role:       string(g.Role),
		State:      string(g.StateAt(now)),
		Key:        g.Key.String(),
		Owner:      g.Owner,
		Operator:   g.Operator.String(),
		Invitation: g.Invitation,
		Created:    optionalTime(g.CreatedMillis),
		Expires:    optionalTime(g.ExpiresMillis),
		Revoked:    optionalTime(g.RevokedMillis),
		Reusable:   g.Reusable,
		Uses:       g.Uses,
		Max:        g.Max,
		Leased:     g.Leased,
		Accepted:   g.Accepted,
		Label:      g.Label,
		Keys:       map[string]string{},
		Addresses:  g.Addresses,
		Agents:     g.Agents,
	}

	for purpose, key := range g.Keys {
		shown.Keys[string(purpose)] = key.String()
	}
	if g.Invitation != "" {
		shown.Via = g.Via.String()
	}
	if g.Reusable {
		shown.Uses, err = v.PlacesTaken(g.Key, now)
	}
	return shown, err
}

// optionalTime formats Unix milliseconds. It returns "" for 0.
func optionalTime(millis int64) string {
	if millis == 0 {
		return ""
	}
	return outcome.Time(millis).String()
}
