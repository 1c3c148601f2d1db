package api

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/url"
	"strings"

	"github.com/bizra/bizra/node/internal/auth"
)

// pageRole returns the role that a page needs. A page reads its contents through the API, whose routes check the
// visitor's role again.
func pageRole(pattern string) auth.Role {
	if pattern == "/docs" || pattern == "/static/" {
		return auth.Anonymous
	}
	return auth.Agent
}

// newResolver returns the resolver for a backend's requests. It limits no rate.
func newResolver(backend Backend, cfg *Config) *auth.Resolver {
	return &auth.Resolver{
		Directory:  backend,
		SSO:        cfg.SSO,
		OriginLine: cfg.OriginLine,
		Open:       cfg.Open,
		Log:        cfg.Log,
		OwnerOf: func(ctx context.Context, key [32]byte) (string, error) {
			agent, err := findActiveAgent(ctx, backend, key)
			if err != nil {
				return "", err
			}
			return agent.Payer(), nil
		},
	}
}

// principalOf returns the sender of a request that a route handles.
func principalOf(r *http.Request) *auth.Principal { return auth.FromContext(r.Context()) }

// logAttachmentAccess logs who receives a response that contains attachments. Every route that returns one must call
// it.
func logAttachmentAccess(r *http.Request, attrs ...any) {
	principalOf(r).LogAttachments(r.Context(), attrs...)
}

// resolvePrincipal charges a request to the rate limit of its address, and identifies its sender.
func (s *Server) resolvePrincipal(r *http.Request) (*auth.Principal, error) {
	// A page's own API reads already carry their principal; see [inProcessTransport].
	if delegate := principalOf(r); delegate != nil {
		return delegate, nil
	}

	conn := connectionOf(r).Conn
	if conn.Address != "" {
		if err := s.chargeRateLimit("address " + conn.Address); err != nil {
			return nil, err
		}
	}

	return s.resolver.Resolve(auth.Request{
		Conn:       conn,
		Token:      bearerToken(r),
		Cookie:     s.sso.SessionOf(r),
		Method:     r.Method,
		Path:       r.URL.Path,
		RemoteAddr: r.RemoteAddr,
	})
}

// bearerToken returns the token in the header Authorization, or "".
func bearerToken(r *http.Request) string {
	if scheme, token, _ := strings.Cut(r.Header.Get("Authorization"), " "); strings.EqualFold(scheme, "Bearer") {
		return strings.TrimSpace(token)
	}
	return ""
}

// checkHost prevents DNS rebinding. A website can resolve its name to 127.0.0.1, and then use a visitor's browser to
// read what this machine shows only to local users. checkHost therefore rejects a plain HTTP request on loopback that
// names a foreign host, unless it has a valid token. HTTPS is safe, because this node has no certificate for the site's
// name.
func (s *Server) checkHost(r *http.Request) error {
	local, _ := r.Context().Value(http.LocalAddrContextKey).(*net.TCPAddr)
	name := (&url.URL{Host: r.Host}).Hostname()
	plainLoopback := r.TLS == nil && local != nil && local.IP.IsLoopback()
	if !plainLoopback || name == "" || name == "localhost" || net.ParseIP(name) != nil {
		return nil
	}

	// A proxy on this machine may send the host name of the OpenID callback.
	if s.sso.IsPublicHost(name) {
		return nil
	}
	if err := principalOf(r).VerifyToken(r.Context()); err == nil || errors.Is(err, auth.ErrProvider) {
		return err
	}
	return failf(http.StatusForbidden,
		"This node serves local users but not websites. Open it at http://%v. "+
			"A local proxy must send that address in the Host header.",
		local)
}

// unauthorized returns a failure with status 401 and a Bearer challenge.
func unauthorized(format string, args ...any) *failure {
	f := failf(http.StatusUnauthorized, format, args...)
	f.header = map[string]string{"WWW-Authenticate": `Bearer realm="bizra"`}
	return f
}

// chargeRateLimit counts a request against a sender's rate limit, and returns status 429 if that is exceeded. sender
// identifies an address or a credential, and appears in the error.
func (s *Server) chargeRateLimit(sender string) error {
	if s.limiter == nil {
		return nil
	}

	wait := s.limiter.Take(sender)
	if wait == 0 {
		return nil
	}

	s.metrics.rejected.WithLabelValues(limitRate).Inc()
	f := failf(http.StatusTooManyRequests,
		"Rate limit of %d requests per second exceeded for %s. Retry after the delay in the Retry-After header, "+
			"or batch multiple proofs in one request.",
		s.cfg.RequestsPerSecond, sender)
	f.retryAfter = wait
	return f
}
