package auth

import (
	"cmp"
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"
	"golang.org/x/oauth2"
	"golang.org/x/time/rate"
)

const (
	providerTimeout = 10 * time.Second // for one response
	providerRetry   = 5 * time.Second  // before the configuration is requested again
	// providerKeep is how long the provider's configuration and keys are used. After it, a key that the provider has
	// withdrawn is refused.
	providerKeep = 10 * time.Minute
	// CookieSecretBytesMin is the shortest length of [Provider.CookieSecret].
	CookieSecretBytesMin = 32
	// A token with an unknown key makes the node request the provider's keys. Anybody can send such tokens.
	keysPerSecond = 1
	keysBurst     = 5
)

// ErrProvider indicates that the OpenID provider does not respond.
var ErrProvider = errors.New("the OpenID provider is not responding")

// Provider configures an OpenID Connect provider.
type Provider struct {
	Issuer string // URL
	Client string // client id of this region; tokens must have it as their audience
	Secret string // the client secret
	// CookieSecret protects the cookies of people. Nodes with the same one accept each other's cookies; without one,
	// each accepts only its own. Only nodes may know it. The client secret does not suffice, because the provider's
	// administrators know that.
	CookieSecret string
	// TrustEmail lets an e-mail address count if the provider does not say whether it is verified.
	TrustEmail bool
	// Callback is the URL to which the provider sends browsers back. "" is /login/callback at the address that the
	// browser uses.
	Callback string
	Rules    []Rule
}

// Rule gives a role to all users with a certain claim.
type Rule struct {
	Role         Role
	Claim, Value string
}

// ParseRule parses a rule of the form ROLE=CLAIM=VALUE.
func ParseRule(text string) (r Rule, err error) {
	role, rest, _ := strings.Cut(text, "=")
	claim, value, ok := strings.Cut(rest, "=")
	if !ok || claim == "" || value == "" {
		return r, fmt.Errorf("%.80q must be ROLE=CLAIM=VALUE, such as reader=groups=developers", text)
	}
	r = Rule{Claim: claim, Value: value}
	r.Role, err = ParseRole(role)
	return r, err
}

type provider struct {
	Provider
	rules   atomic.Pointer[[]Rule] // the active rules; Provider.Rules are the initial ones
	cookies cookieCipher
	client  *http.Client
	keys    *http.Client // the same with a rate limit

	mu     sync.Mutex // held while the configuration is requested
	found  *providerMetadata
	err    error
	failed time.Time
}

type providerMetadata struct {
	at       time.Time
	op       *oidc.Provider
	verifier *oidc.IDTokenVerifier
	oauth    oauth2.Config // without scopes; see [provider.chooseScopes]
	scopes   []string      // that the provider supports
}

func newProvider(cfg Provider) (*provider, error) {
	u, err := url.Parse(cfg.Issuer)
	isHTTP := err == nil && (u.Scheme == "http" || u.Scheme == "https")
	if !isHTTP || u.Host == "" {
		return nil, fmt.Errorf("the issuer %q must be a URL such as https://login.example.org", cfg.Issuer)
	}
	if cfg.Client == "" || len(cfg.Rules) == 0 {
		return nil, errors.New("an OpenID provider requires a client ID and at least one role mapping")
	}
	if cfg.CookieSecret != "" && (len(cfg.CookieSecret) < CookieSecretBytesMin || cfg.CookieSecret == cfg.Secret) {
		return nil, fmt.Errorf("the cookie secret must be at least %d characters long and differ from the client "+
			"secret: generate one with `openssl rand -hex 32`",
			CookieSecretBytesMin)
	}

	p := &provider{Provider: cfg, client: &http.Client{Timeout: providerTimeout}}
	p.keys = &http.Client{
		Timeout:   providerTimeout,
		Transport: &limitedTransport{limit: rate.NewLimiter(keysPerSecond, keysBurst)},
	}
	p.rules.Store(&cfg.Rules)
	h := hmac.New(sha256.New, []byte(cmp.Or(cfg.CookieSecret, rand.Text())))
	_, _ = h.Write([]byte("bizra cookies v1\n" + cfg.Issuer + "\n" + cfg.Client)) // never fails
	p.cookies.key = h.Sum(nil)
	return p, nil
}

type limitedTransport struct{ limit *rate.Limiter }

func (t *limitedTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	if !t.limit.Allow() {
		return nil, errors.New("too many tokens with unknown keys")
	}
	return http.DefaultTransport.RoundTrip(r)
}

// discover returns the provider's configuration. It requests it at the first use, so that a node can start without the
// provider.
func (p *provider) discover(ctx context.Context) (*providerMetadata, error) {
	p.mu.Lock()
	defer p.mu.Unlock()

	if p.found != nil && time.Since(p.found.at) < providerKeep {
		return p.found, nil
	}
	if p.err != nil && time.Since(p.failed) < providerRetry {
		return nil, p.err
	}

	ctx = context.WithoutCancel(ctx) // other requests wait for the result too
	op, err := oidc.NewProvider(oidc.ClientContext(ctx, p.client), p.Issuer)
	var says struct {
		Scopes []string `json:"scopes_supported"`
	}
	if err == nil {
		err = op.Claims(&says)
	}
	if err != nil {
		p.err = fmt.Errorf("%w at %s: %w", ErrProvider, p.Issuer, err)
		p.failed = time.Now()
		return nil, p.err
	}

	p.found = &providerMetadata{
		at:       time.Now(),
		op:       op,
		verifier: op.VerifierContext(oidc.ClientContext(ctx, p.keys), &oidc.Config{ClientID: p.Client}),
		oauth:    oauth2.Config{ClientID: p.Client, ClientSecret: p.Secret, Endpoint: op.Endpoint()},
		scopes:   says.Scopes,
	}

	return p.found, nil
}

// chooseScopes returns the scopes for a person's name and for the active rules. A provider may support others that this
// client must not request.
func (p *provider) chooseScopes(supported []string) []string {
	wanted := []string{"profile", "email"}
	if p.readsClaim("group") {
		wanted = append(wanted, "groups")
	}

	wanted = slices.DeleteFunc(wanted, func(scope string) bool { return !slices.Contains(supported, scope) })
	return append([]string{oidc.ScopeOpenID}, wanted...)
}

// readsClaim reports whether an active rule reads a claim whose name contains a word.
func (p *provider) readsClaim(word string) bool {
	return slices.ContainsFunc(*p.rules.Load(), func(r Rule) bool {
		return strings.Contains(strings.ToLower(r.Claim), word)
	})
}

func (p *provider) identify(ctx context.Context, token string) (Identity, error) {
	d, err := p.discover(ctx)
	if err != nil {
		return Identity{}, err
	}
	t, claims, err := d.verify(ctx, token)
	if err != nil {
		return Identity{}, err
	}
	return p.sessionOf(t.Subject, claims).Identity, nil
}

// verify checks a token of the provider and returns its claims. The error matches [ErrUnknown] or [ErrProvider].
func (d *providerMetadata) verify(
	ctx context.Context, token string,
) (t *oidc.IDToken, claims map[string]any, err error) {
	t, err = d.verifier.Verify(ctx, token)
	if err == nil {
		err = t.Claims(&claims)
	}
	if err == nil {
		err = d.checkPurpose(token, t, claims)
	}

	switch {
	case err == nil:
		return t, claims, nil
	case strings.HasPrefix(err.Error(), "failed to verify signature: fetching keys"):
		// The library does not wrap this error.
		return nil, nil, fmt.Errorf("%w: %w", ErrProvider, err)
	}

	return nil, nil, fmt.Errorf("%w: %w", ErrUnknown, err)
}

// checkPurpose refuses a verified token that the provider has not issued to sign somebody in to this region. The
// library checks only that the region is among the audiences.
func (d *providerMetadata) checkPurpose(token string, verified *oidc.IDToken, claims map[string]any) error {
	mediaType, err := parseMediaType(token)
	if err != nil {
		return fmt.Errorf("invalid token header: %w", err)
	}

	// A logout token need not have a type, but it always has events (OpenID Connect Back-Channel Logout §2.4).
	isIdentity := slices.Contains([]string{"", "jwt", "at+jwt"}, mediaType) && claims["events"] == nil

	// Any of several audiences could present the token here (OpenID Connect Core §3.1.3.7). With only one, azp
	// names the caller, such as a service account.
	isForOther := len(verified.Audience) > 1 && claims["azp"] != d.oauth.ClientID

	switch {
	case !isIdentity:
		return errors.New("the token is neither an ID token nor an access token")
	case verified.Subject == "":
		return errors.New("the token has no subject (sub)")
	case isForOther:
		return fmt.Errorf("the token's authorized party (azp) must be the client %q", d.oauth.ClientID)
	}
	return nil
}

// parseMediaType returns the type in a token's header, in its short form (RFC 7515 §4.1.9). It may be "".
func parseMediaType(token string) (string, error) {
	encoded, _, _ := strings.Cut(token, ".")
	text, err := base64.RawURLEncoding.DecodeString(encoded) //nolint:forbidigo // as the library has read it
	if err != nil {
		return "", err
	}

	var header struct {
		Type string `json:"typ"`
	}
	err = json.Unmarshal(text, &header)
	return strings.TrimPrefix(strings.ToLower(header.Type), "application/"), err
}

// session is a person who has signed in, with the rules on which the role depends. It is stored in a cookie.
type session struct {
	Identity
	Rules []Rule

	omittedClaim string // a rule reads it, but the provider has only said where to fetch it
}

// verifiableClaims lists the claims that users enter themselves. CLAIM_verified says whether the provider has checked
// one (OpenID Connect Core §5.1).
func verifiableClaims() []string { return []string{"email", "phone_number"} }

// sessionOf returns the highest role from the rules. If none applies, the identity has no role.
func (p *provider) sessionOf(subject string, claims map[string]any) session {
	for _, claim := range verifiableClaims() {
		verified, said := claims[claim+"_verified"]
		if trusted := !said && claim == "email" && p.TrustEmail; verified != true && verified != "true" && !trusted {
			delete(claims, claim) // it may be another person's
		}
	}

	opened := session{Identity: Identity{Name: subject}}
	for _, claim := range []string{"preferred_username", "email"} {
		if name, ok := claims[claim].(string); ok && name != "" {
			opened.Name = name
		}
	}

	rules := *p.rules.Load()
	for _, r := range rules {
		if r.Role > opened.Role && hasClaim(claims, r.Claim, r.Value) {
			opened.Role = r.Role
			opened.Rules = []Rule{r}
		}
		if omitted, _ := claims["_claim_names"].(map[string]any); omitted[r.Claim] != nil {
			opened.omittedClaim = r.Claim
		}
	}

	// The role approver is higher than reader, but does not include it.
	reading := slices.IndexFunc(rules, func(r Rule) bool {
		return r.Role == Reader && hasClaim(claims, r.Claim, r.Value)
	})
	if opened.Role == Approver && reading >= 0 {
		opened.AlsoReads = true
		opened.Rules = append(opened.Rules, rules[reading])
	}
	return opened
}

// addUserInfo adds the claims of the user info to those of a token. The token's word that an address is verified does
// not count for another address.
func addUserInfo(claims, info map[string]any) {
	for _, claim := range verifiableClaims() {
		was, _ := claims[claim].(string)
		if now, ok := info[claim]; ok && now != was && claims[claim+"_verified"] != nil {
			claims[claim+"_verified"] = false
		}
	}
	maps.Copy(claims, info)
}

// hasClaim reports whether a claim is a value or a list with it. Dots in the claim's name lead into objects, such as
// realm_access.roles.
func hasClaim(claims map[string]any, claim, value string) bool {
	switch v := claims[claim].(type) {
	case string, bool, float64:
		return isClaimValue(v, value)
	case []any:
		return slices.ContainsFunc(v, func(element any) bool { return isClaimValue(element, value) })
	case nil:
		for i, c := range claim {
			if inner, ok := claims[claim[:i]].(map[string]any); c == '.' && ok && hasClaim(inner, claim[i+1:], value) {
				return true
			}
		}
	}
	return false
}

// isClaimValue reports whether a rule's value is a claim's string, Boolean or number.
func isClaimValue(claimed any, value string) bool {
	const exactMax = 1 << 53

	switch claimed := claimed.(type) {
	case bool:
		return strconv.FormatBool(claimed) == value
	case float64:
		return math.Abs(claimed) < exactMax && strconv.FormatFloat(claimed, 'f', -1, 64) == value
	default:
		return claimed == any(value)
	}
}
