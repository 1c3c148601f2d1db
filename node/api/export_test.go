package api

import (
	"context"
	"net"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/bizra/bizra/node/internal/auth"
	"github.com/bizra/bizra/node/ui"
)

// RouteRoles returns the pattern of every route and page with the role that it needs.
func RouteRoles() map[string]auth.Role {
	s, err := New(struct{ Backend }{}, Config{Registry: prometheus.NewRegistry()})
	if err != nil {
		panic(err)
	}

	all := map[string]auth.Role{"/": auth.Anonymous}
	for _, pattern := range auth.LoginPaths() {
		all[pattern] = auth.Anonymous
	}
	for _, pattern := range ui.Paths() {
		all[pattern] = pageRole(pattern)
	}
	for _, section := range s.sections() {
		for _, rt := range section.routes {
			all[rt.path] = rt.role
		}
	}
	return all
}

// ContextOfConn returns the context of a connection's requests.
func ContextOfConn(ctx context.Context, c net.Conn) context.Context {
	return connContext(ctx, c)
}

// PrivateConn returns c as a connection to the private socket.
func PrivateConn(c net.Conn) net.Conn { return privateConn{c} }
