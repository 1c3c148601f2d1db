package auth

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"
)

// Role says what a sender may do. Each role includes those before it, except that an approver is no reader.
type Role int

// The roles. The zero value may do nothing.
const (
	Anonymous Role = iota + 1 // without a credential
	Agent                     // a program that sends proofs and reads the state of the region
	Reader                    // also reads what agents sent
	Approver                  // sends approvals of calls, and reads only the requests that it may decide
	Operator                  // also sends actions that only operators may sign
)

// Roles lists the roles that a [Rule] can give.
func Roles() []Role { return []Role{Agent, Reader, Approver, Operator} }

// String implements [fmt.Stringer].
func (r Role) String() string {
	names := []string{"none", "anybody", "agent", "reader", "approver", "operator"}
	if r < 0 || int(r) >= len(names) {
		return fmt.Sprintf("Role(%d)", int(r))
	}
	return names[r]
}

// ParseRole returns a role by its name.
func ParseRole(name string) (Role, error) {
	var names []string
	for _, r := range Roles() {
		if r.String() == name {
			return r, nil
		}
		names = append(names, r.String())
	}
	return 0, fmt.Errorf("unknown role %.40q: must be %s", name, strings.Join(names, ", "))
}

// Identity is the owner of a credential.
type Identity struct {
	Name string
	Role Role

	// These say what the role [Approver] reads. A login has Key, and a token may have Owner.
	Key       [32]byte // with which the holder signs decisions
	Owner     string   // of the approvers whose requests the holder reads
	AlsoReads bool     // a rule of the provider gives the role [Reader] too
}

// Has reports whether the identity's role includes another.
func (id Identity) Has(role Role) bool {
	if id.Role == Approver && role == Reader {
		return id.AlsoReads
	}
	return id.Role >= role
}

// ErrUnknown indicates an unknown credential.
var ErrUnknown = errors.New("this node does not recognize it")

// SSO knows the people of an OpenID provider, and the cookies of browsers. The zero value has no provider.
type SSO struct {
	provider *provider // nil without OpenID Connect

	ownKeyOnce sync.Once
	ownKey     []byte // encrypts cookies if there is no provider

	signedOutMu sync.Mutex
	signedOut   map[string]time.Time // since when, by cookie
}

// NewSSO returns the control for a provider. It does not connect yet.
func NewSSO(p *Provider) (*SSO, error) {
	checked, err := newProvider(*p)
	return &SSO{provider: checked}, err
}

// SetRules replaces the rules that give roles to people of the provider. Logins that used a rule that is gone end.
func (c *SSO) SetRules(rules []Rule) {
	if c.provider != nil {
		c.provider.rules.Store(&rules)
	}
}

// IsPublicHost reports whether a host name is that of [Provider.Callback], under which people reach the node.
func (c *SSO) IsPublicHost(name string) bool {
	if c.provider == nil {
		return false
	}
	callback, err := url.Parse(c.provider.Callback)
	return err == nil && name != "" && strings.EqualFold(callback.Hostname(), name)
}

// Identify returns the person behind a token of the provider or a cookie's value.
// The error matches [ErrUnknown] or [ErrProvider].
func (c *SSO) Identify(ctx context.Context, credential string) (Identity, error) {
	if c.provider == nil {
		return Identity{}, ErrUnknown
	}
	if strings.Count(credential, ".") == 2 { // a JSON Web Token
		return c.provider.identify(ctx, credential)
	}

	var s session
	if err := c.provider.cookies.decrypt(purposeSession, credential, &s); err != nil {
		return Identity{}, err
	}

	for _, r := range s.Rules {
		if !slices.Contains(*c.provider.rules.Load(), r) {
			return Identity{}, fmt.Errorf("%w: the role mappings have changed since you signed in", ErrUnknown)
		}
	}

	return s.Identity, nil
}
