package api

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/bizra/bizra/node/access"
	"github.com/bizra/bizra/sdk/wire"
)

// pageRole returns the role that a page needs. A page reads its contents through the API, whose routes check the
// visitor's role again.
func pageRole(pattern string) access.Role {
	if pattern == "/docs" || pattern == "/static/" {
		return access.Anybody
	}
	return access.Agent
}

// Keys of a request's context. The requests that a page sends for its contents have them too.
type (
	callerKey struct{} // [access.Identity] of the sender, if it was needed
	openKey   struct{} // true if the page needed no token
)

// isOpen reports whether a request has the role agent without a token.
func (s *Server) isOpen(r *http.Request) bool {
	local, ok := r.Context().Value(http.LocalAddrContextKey).(interface{ Network() string })
	overLibp2p := ok && local.Network() == networkLibp2p
	return s.cfg.Access == nil || overLibp2p || r.Context().Value(openKey{}) == true
}

const networkLibp2p = "libp2p" // network of connections from registered agents, as in package p2p

// authorize checks that the sender of a request has a role. If it had to identify the sender, the returned request has
// the identity. about has further attributes for the log.
func (s *Server) authorize(r *http.Request, role access.Role, about ...any) (*http.Request, error) {
	id, known := r.Context().Value(callerKey{}).(access.Identity)
	switch {
	case role == access.Anybody, known && id.Role >= role && role <= access.Reader:
		return r, nil
	case role == access.Agent && s.isOpen(r),
		role == access.Reader && s.cfg.OpenEntries,
		role > access.Reader && s.cfg.Access == nil:
		return r, nil
	}

	if !known {
		var err error
		if id, err = s.identify(r, role); err != nil {
			if peerKey(r) != nil { // anybody could fill the log, but a peer has a key that the region knows
				s.logAccess(r, access.Identity{Role: access.Anybody}, role, about...)
			}
			return r, err
		}

		if err := s.take("the token of " + id.Name); err != nil {
			return r, err
		}

		sent := r
		holdLease(r, id.Role, func() (access.Identity, error) { return s.identify(sent, role) })
		r = r.WithContext(context.WithValue(r.Context(), callerKey{}, id))
	}

	s.logAccess(r, id, role, about...)
	if id.Role < role {
		return r, failf(http.StatusForbidden,
			"%s has the role %v, but this request needs the role %v. "+
				"Ask an operator of the region for a token with that role.",
			id.Name, id.Role, role)
	}
	return r, nil
}

func (s *Server) logAccess(r *http.Request, id access.Identity, needs access.Role, about ...any) {
	level := slog.LevelDebug
	if needs > access.Reader {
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

func (s *Server) identify(r *http.Request, role access.Role) (id access.Identity, err error) {
	credential := bearerToken(r)
	if credential == "" && s.cfg.Access != nil {
		credential = s.cfg.Access.SessionOf(r)
	}
	if credential == "" {
		return id, unauthorized("This request has no %v token. An operator of the region can give you one: "+
			"send it as Authorization: Bearer TOKEN, or set BIZRA_TOKEN for `bizra`. "+
			"`bizra token` makes reader tokens with a key that the node lists.",
			role)
	}

	key, err := wire.CheckReaderToken(credential, s.cfg.Origin, time.Now())
	switch {
	case err == nil && slices.Contains(*s.readers.Load(), key):
		return access.Identity{Name: fmt.Sprintf("key %x", key[:4]), Role: access.Reader}, nil
	case err == nil:
		return id, failf(http.StatusForbidden,
			"This node does not list reader key %x; ask the region's operators to add it.",
			key)
	case s.cfg.Access == nil:
		return id, unauthorized(
			"The reader token is not valid here: %v. Make a new one with `bizra token --origin %s`.",
			err, s.cfg.Origin)
	}

	id, err = s.cfg.Access.Identify(r.Context(), credential)
	if errors.Is(err, access.ErrProvider) {
		return id, &Unavailable{
			Reason: "This token cannot be checked now, because the OpenID provider does not answer",
			Err:    err,
		}
	}
	if err != nil {
		return id, unauthorized(
			"The token is not valid: %v. Ask an operator of the region for a new one, or sign in again.",
			err)
	}
	return id, nil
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
	if s.cfg.Access != nil && s.cfg.Access.IsPublicHost(name) {
		return nil
	}
	if _, err := s.identify(r, access.Agent); err == nil || errors.Is(err, access.ErrProvider) {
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
