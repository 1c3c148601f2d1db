package api

import (
	"context"
	"net"

	"github.com/bizra/bizra/node/access"
)

// RouteRoles returns the pattern of every route and page with the role that it needs. TestEveryRouteHasARole shows that
// none is missing.
func RouteRoles() map[string]access.Role {
	all := map[string]access.Role{}
	for _, r := range rights() {
		for _, path := range r.paths {
			all[path] = r.role
		}
	}
	return all
}

// ContextOfConn returns the context of a connection's requests.
func ContextOfConn(ctx context.Context, c net.Conn) context.Context {
	return withPeerKey(ctx, c)
}
