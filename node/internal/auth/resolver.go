package auth

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"time"

	"github.com/bizra/bizra/sdk/wire"
)

// Conn is what a connection proves about its client. The zero value is a client on the node's own machine.
type Conn struct {
	// Address is the client's IP address or network. It is "" for this machine, and the proxy's behind a proxy.
	Address string
	// Libp2p is true for a libp2p stream. PeerKey is then the peer's key, or nil if that is no Ed25519 key.
	Libp2p  bool
	PeerKey *[32]byte
	// PrivateSocket is true for the socket that only the node's owner can open. Its client is an operator.
	PrivateSocket bool
}

// Request is what a request presents, over HTTP or over the protocol for submissions. Nothing but Conn is verified.
type Request struct {
	Conn
	Token  string // the bearer token
	Cookie string // the credential in a browser's cookie; it counts only without a token
	// Method is POST for a request that can carry a signed action.
	Method           string
	Path, RemoteAddr string // for the log
}

func (r *Request) credential() string { return cmp.Or(r.Token, r.Cookie) }

// Directory is what a node knows about its region's credentials.
type Directory interface {
	// Login and Token are those of [Grants].
	Login(key [32]byte) (Identity, error)
	Token(secret string) (Identity, error)
	// OpenRegistration reports whether anybody may register an agent.
	OpenRegistration() bool
}

// Resolver turns requests into principals. It is safe for concurrent use.
type Resolver struct {
	Directory Directory
	// SSO verifies the tokens and cookies of an OpenID provider. It may be nil. With it, open registration gives no
	// role to senders without a credential.
	SSO *SSO
	// OriginLine is the region that key tokens must name: <federation>/<region>.
	OriginLine string
	// Open gives the role operator to all senders that do not come over libp2p.
	Open bool
	// Charge counts a request against the rate of its login or token, and returns an error above it. It may be nil.
	Charge func(Identity) error
	// OwnerOf returns the owner of the active agent with a key. Only [Principal.Account] needs it.
	OwnerOf func(ctx context.Context, key [32]byte) (string, error)
	Log     *slog.Logger
}

// DeniedError says why a principal lacks a role, and what its user can do.
type DeniedError struct {
	// Unauthenticated is true if the request has no valid credential, and false if that does not suffice.
	Unauthenticated bool
	Detail          string
}

// Error implements error.
func (e *DeniedError) Error() string { return e.Detail }

func unauthenticated(format string, args ...any) error {
	return &DeniedError{Unauthenticated: true, Detail: fmt.Sprintf(format, args...)}
}

func forbidden(format string, args ...any) error {
	return &DeniedError{Detail: fmt.Sprintf(format, args...)}
}

// keyOnlyError is the result of a key token in place of a token with a role.
type keyOnlyError [32]byte

func (e keyOnlyError) Error() string {
	return fmt.Sprintf("This token proves possession of key %x but does not grant a role.", e[:])
}

// Resolve returns the principal of a request. A libp2p peer whose key is a login has that role, whatever token it
// sends. If the login has ended, the error is a [*DeniedError]. Other errors come from the [Directory] or from Charge.
func (r *Resolver) Resolve(request Request) (*Principal, error) {
	p := &Principal{resolver: r, request: request}
	if request.PrivateSocket {
		p.identity = Identity{Name: "the private socket", Role: Operator}
		p.identified = true
	}

	key := request.PeerKey
	id, err := r.login(key)
	if errors.Is(err, ErrUnknown) {
		return p, nil
	}
	if err != nil {
		return nil, err
	}

	if err := p.identify(id, func(context.Context) (Identity, error) { return r.login(key) }); err != nil {
		return nil, err
	}
	return p, nil
}

// Internal returns the principal of a read that the node makes for all visitors together. It has the role agent.
func (r *Resolver) Internal(path string) *Principal {
	return &Principal{resolver: r, request: Request{Method: http.MethodGet, Path: path}, inherited: Agent}
}

// isPublic reports whether strangers have the role agent, because they could register an agent anyway.
func (r *Resolver) isPublic() bool { return r.SSO == nil && r.Directory.OpenRegistration() }

// login returns the login of a peer's key. The error matches [ErrUnknown] if it has never had one.
func (r *Resolver) login(key *[32]byte) (Identity, error) {
	if key == nil {
		return Identity{}, ErrUnknown
	}

	id, err := r.Directory.Login(*key)
	if errors.Is(err, ErrEnded) {
		return id, forbidden("This login is not valid: %v. Ask an operator of the region for a new invitation.", err)
	}
	return id, err
}

// tokenHolder returns the holder of a token, or of the credential in a cookie.
func (r *Resolver) tokenHolder(ctx context.Context, credential string) (Identity, error) {
	if credential == "" {
		return Identity{}, unauthenticated("This request has no token.")
	}

	switch key, err := wire.CheckKeyToken(credential, r.OriginLine, time.Now()); {
	case errors.Is(err, wire.ErrKeyTokenTime):
		return Identity{}, unauthenticated(
			"Authentication failed: %v. This node's time is %s. Check both clocks and sign a new token.",
			err, time.Now().UTC().Format(time.RFC3339))
	case err == nil:
		return Identity{}, keyOnlyError(key)
	}

	id, err := r.Directory.Token(credential)
	if errors.Is(err, ErrUnknown) && r.SSO != nil {
		id, err = r.SSO.Identify(ctx, credential)
	}

	invalid := errors.Is(err, ErrUnknown) || errors.Is(err, ErrEnded)
	if invalid && !errors.Is(err, ErrProvider) {
		return id, unauthenticated(
			"The token is not valid: %v. Ask an operator of the region for a new one, or sign in again.", err)
	}
	return id, err
}

// provenKey returns the key that signed a request's token, else that of its libp2p peer, else nil.
func (r *Resolver) provenKey(request *Request) *[32]byte {
	if key, err := wire.CheckKeyToken(request.Token, r.OriginLine, time.Now()); err == nil {
		return &key
	}
	return request.PeerKey
}

// account implements [Principal.Account]. After an error, the sender counts as a stranger.
func (r *Resolver) account(ctx context.Context, request *Request) string {
	if id, err := r.login(request.PeerKey); err == nil {
		return "login of " + id.Name
	}
	if id, err := r.tokenHolder(ctx, request.credential()); err == nil {
		return "token of " + id.Name
	}

	key := r.provenKey(request)
	if key == nil {
		return ""
	}
	owner, err := r.OwnerOf(ctx, *key)
	if err != nil {
		return ""
	}
	return "agents of " + owner
}
