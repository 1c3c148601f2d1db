package api

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/bizra/bizra/node/auth"
	"github.com/bizra/bizra/sdk/wire"
)

// pageRole returns the role that a page needs. A page reads its contents through the API, whose routes check the
// visitor's role again.
func pageRole(pattern string) auth.Role {
	if pattern == "/docs" || pattern == "/static/" {
		return auth.Anybody
	}
	return auth.Agent
}

// Keys of a request's context. The requests that a page sends for its contents have them too.
type (
	callerKey   struct{} // [auth.Identity] of the sender, if it was needed
	baseRoleKey struct{} // [Server.baseRole] of the request for a page
)

// control returns what knows cookies, and people if there is an OpenID provider.
func (s *Server) control() *auth.Control { return cmp.Or(s.cfg.Access, new(auth.Control)) }

// baseRole returns the role that a request has without a login and without a token.
func (s *Server) baseRole(r *http.Request) auth.Role {
	if ofPage, ok := r.Context().Value(baseRoleKey{}).(auth.Role); ok {
		return ofPage
	}

	switch {
	case overLibp2p(r):
		// Package p2p admits only keys that the region knows. That of a node gets no more than that of an agent.
		return auth.Agent
	case s.cfg.Open:
		return auth.Operator
	case s.isPublic():
		return auth.Agent
	}
	return auth.Anybody
}

// isPublic reports whether strangers have the role agent, because they could register an agent anyway.
func (s *Server) isPublic() bool { return s.cfg.Access == nil && s.backend.OpenRegistration() }

// needsNoCredential reports whether a request may do what needs a role, whoever has sent it.
func (s *Server) needsNoCredential(r *http.Request, role auth.Role) bool {
	if role <= s.baseRole(r) {
		return true
	}

	// In a public region, the signature of an action suffices on the node's own machine.
	isSignedAction := role > auth.Reader && r.Method == http.MethodPost
	fromThisMachine := !overLibp2p(r) && ClientAddress(r.Context()) == ""
	return isSignedAction && fromThisMachine && s.isPublic()
}

// admitLogin identifies a libp2p peer whose key is a login. Its requests then have that role, whatever token they have.
func (s *Server) admitLogin(r *http.Request) (*http.Request, error) {
	id, err := s.loginOf(r)
	if errors.Is(err, auth.ErrUnknown) {
		return r, nil
	}
	if err != nil {
		return r, err
	}
	return s.withCaller(r, id, func() (auth.Identity, error) { return s.loginOf(r) })
}

// loginOf returns the login of a request's peer. The error matches [auth.ErrUnknown] if it has never had one.
func (s *Server) loginOf(r *http.Request) (auth.Identity, error) {
	key := peerKey(r)
	if key == nil {
		return auth.Identity{}, auth.ErrUnknown
	}

	id, err := s.backend.Login([32]byte(key))
	if errors.Is(err, auth.ErrEnded) {
		return id, failf(http.StatusForbidden,
			"This login is not valid: %v. Ask an operator of the region for a new invitation.", err)
	}
	return id, err
}

// withCaller counts a request against the rate of its credential, and makes it end when again no longer confirms that.
func (s *Server) withCaller(
	r *http.Request, id auth.Identity, again func() (auth.Identity, error),
) (*http.Request, error) {
	if err := s.take("the login or token of " + id.Name); err != nil {
		return r, err
	}

	holdLease(r, id.Role, again)
	return r.WithContext(context.WithValue(r.Context(), callerKey{}, id)), nil
}

// authorize checks that the sender of a request has a role. If it had to identify the sender, the returned request has
// the identity. about has further attributes for the log.
func (s *Server) authorize(r *http.Request, role auth.Role, about ...any) (*http.Request, error) {
	if role == auth.Anybody || s.needsNoCredential(r, role) {
		return r, nil
	}

	id, known := r.Context().Value(callerKey{}).(auth.Identity)
	if !known {
		var err error
		if id, err = s.identify(r, role); err != nil {
			if peerKey(r) != nil { // anybody could fill the log, but a peer has a key that the region knows
				s.logAccess(r, auth.Identity{Role: auth.Anybody}, role, about...)
			}
			return r, err
		}

		sent := r
		r, err = s.withCaller(sent, id, func() (auth.Identity, error) { return s.identify(sent, role) })
		if err != nil {
			return r, err
		}
	}

	s.logAccess(r, id, role, about...)
	if id.Role < role {
		return r, failf(http.StatusForbidden,
			"%s has the role %v, but this request needs the role %v. "+
				"Ask an operator of the region for an invitation or a token with that role.",
			id.Name, id.Role, role)
	}
	return r, nil
}

func (s *Server) logAccess(r *http.Request, id auth.Identity, needs auth.Role, about ...any) {
	level := slog.LevelDebug
	if needs > auth.Reader {
		level = slog.LevelInfo
	}
	if key := peerKey(r); key != nil {
		about = append(about, "peer_key", fmt.Sprintf("%x", key))
	}

	attrs := []any{
		"name", id.Name, "role", id.Role, "needs", needs,
		"method", r.Method, "path", r.URL.Path, "from", r.RemoteAddr,
	}
	s.cfg.Log.Log(r.Context(), level, "access", append(attrs, about...)...)
}

// bearerToken returns the token in the header Authorization, or "".
func bearerToken(r *http.Request) string {
	if scheme, token, _ := strings.Cut(r.Header.Get("Authorization"), " "); strings.EqualFold(scheme, "Bearer") {
		return strings.TrimSpace(token)
	}
	return ""
}

// identify returns the holder of a request's token or cookie. role is only for the error.
func (s *Server) identify(r *http.Request, role auth.Role) (id auth.Identity, err error) {
	credential := cmp.Or(bearerToken(r), s.control().SessionOf(r))
	if credential == "" {
		return id, unauthorized("This request needs the role %v, and has no login and no token. "+
			"Use `bizra login` with an invitation, or ask an operator of the region to run `bizra token create`. "+
			"Send a token as Authorization: Bearer TOKEN, or set BIZRA_TOKEN.",
			role)
	}

	switch key, err := wire.CheckKeyToken(credential, s.cfg.Origin, time.Now()); {
	case errors.Is(err, wire.ErrKeyTokenTime):
		return id, unauthorized("The token is %v. This node's clock says %s. Check both clocks, and sign a new token.",
			err, time.Now().UTC().Format(time.RFC3339))
	case err == nil:
		return id, failf(http.StatusForbidden,
			"This token only proves key %x, and gives no role. Ask an operator of the region for the role %v.",
			key, role)
	}

	id, err = s.backend.Token(credential)
	if errors.Is(err, auth.ErrUnknown) && s.cfg.Access != nil {
		id, err = s.cfg.Access.Identify(r.Context(), credential)
	}

	switch {
	case errors.Is(err, auth.ErrProvider):
		return id, &Unavailable{
			Reason: "This token cannot be checked now, because the OpenID provider does not answer",
			Err:    err,
		}
	case errors.Is(err, auth.ErrUnknown), errors.Is(err, auth.ErrEnded):
		return id, unauthorized(
			"The token is not valid: %v. Ask an operator of the region for a new one, or sign in again.",
			err)
	}
	return id, err
}

// checkHost returns an error if a request without a valid token comes from this machine and uses a host name that is
// not the machine's own. A web site can give its name the address 127.0.0.1 (DNS rebinding). In a visitor's browser, it
// could then read what this machine shows only to its own users. HTTPS is safe, because the site has no certificate for
// that name.
func (s *Server) checkHost(r *http.Request) error {
	local, _ := r.Context().Value(http.LocalAddrContextKey).(*net.TCPAddr)
	name := (&url.URL{Host: r.Host}).Hostname()
	plainLoopback := r.TLS == nil && local != nil && local.IP.IsLoopback()
	if !plainLoopback || name == "" || name == "localhost" || net.ParseIP(name) != nil {
		return nil
	}
	if s.control().IsPublicHost(name) {
		return nil
	}
	if _, err := s.identify(r, auth.Agent); err == nil || errors.Is(err, auth.ErrProvider) {
		return err
	}
	return failf(http.StatusForbidden,
		"This node answers the users of this machine, but not web sites: open it as http://%v. "+
			"A proxy on this machine must send that address as Host.",
		local)
}

func unauthorized(format string, args ...any) *failure {
	f := failf(http.StatusUnauthorized, format, args...)
	f.header = map[string]string{"WWW-Authenticate": `Bearer realm="bizra"`}
	return f
}

func (s *Server) checkRate(r *http.Request) error {
	from := ClientAddress(r.Context())
	if s.limiter == nil || from == "" {
		return nil
	}
	return s.take("address " + from)
}

// take counts a request of a sender.
func (s *Server) take(sender string) error {
	if s.limiter == nil {
		return nil
	}

	wait := s.limiter.Take(sender)
	if wait == 0 {
		return nil
	}

	s.metrics.turned.WithLabelValues(turnedRate).Inc()
	f := failf(http.StatusTooManyRequests,
		"This node accepts %d requests a second from %s. Send the same request again after the time in Retry-After, "+
			"or send several proofs in one request.",
		s.cfg.RequestsPerSecond, sender)
	f.retryAfter = wait
	return f
}
