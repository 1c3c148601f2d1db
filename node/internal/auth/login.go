package auth

import (
	"crypto/rand"
	_ "embed"
	"errors"
	"fmt"
	"html/template"
	"net/http"
	"strings"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"
	"golang.org/x/oauth2"
)

// Paths for signing in. LoginPath has the parameter next: the path that the browser opens afterward.
const (
	LoginPath    = "/login"
	providerPath = "/login/provider"
	callbackPath = "/login/callback"
	logoutPath   = "/logout"
)

// LoginPaths lists the patterns of the login for a [http.ServeMux].
func LoginPaths() []string { return []string{LoginPath, providerPath, callbackPath, logoutPath} }

const (
	loginTimeout  = 10 * time.Minute // time to sign in at the provider
	tokenRemember = 12 * time.Hour   // lifetime of a token in a browser
	// personRemember is the lifetime of a login.
	// Then the provider is asked again, usually without a question to the user.
	personRemember = time.Hour
	clocksDiffer   = time.Minute // how far the clock of the node that made a cookie may be ahead
	tokenFormMax   = 4 << 10     // bytes
	cookiePlain    = "bizra-session"
	cookieSecure   = "__Host-bizra-session" // browsers accept it only over TLS, and only from this host
	cookieLogin    = "bizra-login-"         // and the state, because each tab has its own
)

//go:embed login.html
var loginTemplate string

// login is the data that a browser keeps while the user signs in at the provider.
type login struct{ State, Nonce, Verifier, Next string }

// LoginHandler is the handler for signing in and out.
type LoginHandler struct {
	control *SSO
	tokens  func(secret string) (Identity, error)
	page    *template.Template
}

// NewLoginHandler returns the handler of [LoginPaths]. tokens is [Grants.Token].
func NewLoginHandler(c *SSO, tokens func(secret string) (Identity, error)) (http.Handler, error) {
	t, err := template.New("login").Parse(loginTemplate)
	if err != nil {
		return nil, fmt.Errorf("read the login page: %w", err)
	}

	l := &LoginHandler{control: c, tokens: tokens, page: t}
	mux := http.NewServeMux()
	mux.HandleFunc("GET "+LoginPath, func(w http.ResponseWriter, r *http.Request) {
		l.renderLoginPage(w, r, http.StatusOK, "")
	})
	mux.HandleFunc("POST "+LoginPath, l.loginWithToken)
	if c.provider != nil {
		mux.HandleFunc("GET "+providerPath, l.redirectToProvider)
		mux.HandleFunc("GET "+callbackPath, l.handleCallback)
	}

	mux.HandleFunc("POST "+logoutPath, l.logout)
	return http.NewCrossOriginProtection().Handler(mux), nil
}

// renderLoginPage writes the login page. fault says why the user is not signed in.
func (l *LoginHandler) renderLoginPage(w http.ResponseWriter, r *http.Request, status int, fault string) {
	h := w.Header()
	h.Set("Content-Type", "text/html; charset=utf-8")
	h.Set("Cache-Control", "no-store")
	h.Set("Referrer-Policy", "no-referrer")
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Content-Security-Policy",
		"default-src 'none'; style-src 'self'; img-src 'self'; form-action 'self'; base-uri 'none'; "+
			"frame-ancestors 'none'")
	w.WriteHeader(status)
	data := struct {
		Next, Fault, Issuer, Host string
	}{Next: safeNextPath(r.FormValue("next")), Fault: fault, Host: r.Host}
	if p := l.control.provider; p != nil {
		data.Issuer = p.Issuer
	}
	_ = l.page.Execute(w, data) // an error means that the browser has gone
}

// safeNextPath returns the path to continue with. It accepts only paths on this host.
func safeNextPath(path string) string {
	if !strings.HasPrefix(path, "/") || strings.HasPrefix(path, "//") || strings.ContainsAny(path, "\\\r\n\t") {
		return "/"
	}
	return path
}

func (l *LoginHandler) loginWithToken(w http.ResponseWriter, r *http.Request) {
	r.Body = http.MaxBytesReader(w, r.Body, tokenFormMax)
	token := strings.TrimSpace(r.PostFormValue("token"))
	if _, err := l.tokens(token); err != nil {
		l.renderLoginPage(w, r, http.StatusForbidden,
			fmt.Sprintf("Invalid token: %v. Ask an operator of the region for a new one.", err))
		return
	}
	l.startSession(w, r, purposeToken, token, r.PostFormValue("next"))
}

// startSession stores a credential in the browser and continues. The credential is encrypted, because a browser also
// sends its cookies to servers on other ports of this host.
func (l *LoginHandler) startSession(
	w http.ResponseWriter, r *http.Request, purpose string, credential any, next string,
) {
	valid := lifetimeOf(purpose)
	text, err := l.control.cookieCipher().encrypt(purpose, credential, valid)
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}

	l.control.signOut(r) // or another window's stream would outlive the next sign-out with the former cookie
	l.setCookie(w, r, l.control.sessionCookieName(r), text, valid)
	http.Redirect(w, r, safeNextPath(next), http.StatusSeeOther) //nolint:gosec // safeNextPath returns only paths of this host
}

// usesTLS reports whether the browser uses TLS, to this node or to a proxy in front of it.
func (c *SSO) usesTLS(r *http.Request) bool {
	behindTLSProxy := c.provider != nil && strings.HasPrefix(c.provider.Callback, "https://")
	return r.TLS != nil || behindTLSProxy
}

func (c *SSO) sessionCookieName(r *http.Request) string {
	if c.usesTLS(r) {
		return cookieSecure
	}
	return cookiePlain
}

func (l *LoginHandler) setCookie(w http.ResponseWriter, r *http.Request, name, value string, valid time.Duration) {
	// Lax, because the provider sends the browser back from another site.
	http.SetCookie(w, &http.Cookie{ //nolint:gosec // there is no TLS on loopback
		Name:     name,
		Value:    value,
		Path:     "/",
		MaxAge:   int(valid.Seconds()),
		HttpOnly: true,
		Secure:   l.control.usesTLS(r),
		SameSite: http.SameSiteLaxMode,
	})
}

// SessionOf returns the credential in a browser's cookie. It returns "" for requests that may change something, so that
// no other site can make a browser send one.
func (c *SSO) SessionOf(r *http.Request) string {
	if r.Method != http.MethodGet && r.Method != http.MethodHead {
		return ""
	}

	cookie := c.sessionCookieOf(r)
	if cookie == "" || c.HasSignedOut(r) {
		return ""
	}

	var token string
	if c.cookieCipher().decrypt(purposeToken, cookie, &token) == nil {
		return token
	}
	return cookie
}

func (l *LoginHandler) logout(w http.ResponseWriter, r *http.Request) {
	l.control.signOut(r)
	l.setCookie(w, r, l.control.sessionCookieName(r), "", -time.Second)
	http.Redirect(w, r, LoginPath, http.StatusSeeOther)
}

// redirectToProvider sends the browser to the provider.
func (l *LoginHandler) redirectToProvider(w http.ResponseWriter, r *http.Request) {
	d, err := l.control.provider.discover(r.Context())
	if err != nil {
		l.renderLoginPage(w, r, http.StatusServiceUnavailable,
			"This node cannot reach the OpenID provider. Try again later, or use a token.")
		return
	}

	in := login{
		State:    rand.Text(),
		Nonce:    rand.Text(),
		Verifier: oauth2.GenerateVerifier(),
		Next:     safeNextPath(r.FormValue("next")),
	}

	text, err := l.control.provider.cookies.encrypt(purposeLogin, in, loginTimeout)
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}

	l.setCookie(w, r, cookieLogin+in.State, text, loginTimeout)
	oauth := l.oauthConfig(r, d)
	target := oauth.AuthCodeURL(in.State, oidc.Nonce(in.Nonce), oauth2.S256ChallengeOption(in.Verifier))
	http.Redirect(w, r, target, http.StatusSeeOther) //nolint:gosec // to the provider
}

func (l *LoginHandler) oauthConfig(r *http.Request, d *providerMetadata) oauth2.Config {
	c := d.oauth
	c.Scopes = l.control.provider.chooseScopes(d.scopes)
	c.RedirectURL = l.control.provider.Callback
	if c.RedirectURL == "" {
		c.RedirectURL = "http://" + r.Host + callbackPath
		if r.TLS != nil {
			c.RedirectURL = "https://" + r.Host + callbackPath
		}
	}
	return c
}

// handleCallback handles the browser's return from the provider. It exchanges the code in the request for a token.
func (l *LoginHandler) handleCallback(w http.ResponseWriter, r *http.Request) {
	// The state must be in a cookie of this browser, so that nobody can have another person finish a login.
	var in login
	if cookie, err := r.Cookie(cookieLogin + r.FormValue("state")); err == nil {
		_ = l.control.provider.cookies.decrypt(purposeLogin, cookie.Value, &in) // without a state, the exchange fails
		l.setCookie(w, r, cookie.Name, "", -time.Second)
	}
	r.Form.Set("next", in.Next) // for another attempt

	id, err := l.exchangeCode(r, &in)
	if errors.Is(err, ErrProvider) {
		l.renderLoginPage(w, r, http.StatusServiceUnavailable,
			fmt.Sprintf("Sign-in failed: %v. Try again later, or use a token.", err))
		return
	}
	if err != nil {
		l.renderLoginPage(w, r, http.StatusForbidden, fmt.Sprintf("Sign-in failed: %v. Try again.", err))
		return
	}
	if id.Role == 0 && id.omittedClaim != "" {
		l.renderLoginPage(w, r, http.StatusForbidden, fmt.Sprintf(
			"The provider left the claim %s of %s out of the token, probably because it has too many values. "+
				"Ask its administrator to send only those for this application.", id.omittedClaim, id.Name))
		return
	}
	if id.Role == 0 {
		l.renderLoginPage(w, r, http.StatusForbidden,
			fmt.Sprintf("%s has no role in this region. Ask an operator to assign one.", id.Name))
		return
	}
	l.startSession(w, r, purposeSession, id, in.Next)
}

// exchangeCode trades the code in the provider's callback for a session.
// The error matches [ErrProvider] if the provider failed, as opposed to refusing the login.
func (l *LoginHandler) exchangeCode(r *http.Request, in *login) (id session, err error) {
	endpoints, err := l.control.provider.discover(r.Context())
	if err != nil {
		return id, err
	}

	if in.State == "" || r.FormValue("state") != in.State {
		return id, errors.New("this login was started in another browser or more than ten minutes ago")
	}

	if fault := r.FormValue("error"); fault == "server_error" || fault == "temporarily_unavailable" {
		return id, fmt.Errorf("%w: %s", ErrProvider, fault)
	}
	if r.FormValue("code") == "" {
		return id, fmt.Errorf("the provider rejected the login: %.200s %.200s",
			r.FormValue("error"), r.FormValue("error_description"))
	}

	oauth := l.oauthConfig(r, endpoints)
	ctx := oidc.ClientContext(r.Context(), l.control.provider.client)
	t, err := oauth.Exchange(ctx, r.FormValue("code"), oauth2.VerifierOption(in.Verifier))

	// invalid_grant means that the browser's code is wrong or used.
	if refusal, ok := errors.AsType[*oauth2.RetrieveError](err); ok && refusal.ErrorCode == "invalid_grant" {
		return id, fmt.Errorf("the provider returned no token: %w", err)
	} else if err != nil {
		return id, fmt.Errorf("%w (token request): %w", ErrProvider, err)
	}

	raw, _ := t.Extra("id_token").(string)
	token, claims, err := endpoints.verify(r.Context(), raw)
	if err != nil || token.Nonce != in.Nonce {
		return id, errors.Join(errors.New("the provider's token is not valid"), err)
	}

	// Many providers leave claims out of the token, and have them in the user's data.
	if endpoints.op.UserInfoEndpoint() != "" {
		info, err := endpoints.op.UserInfo(ctx, oauth2.StaticTokenSource(t))
		if err == nil && info.Subject != token.Subject {
			err = errors.New("the data belongs to another user")
		}

		var more map[string]any
		if err == nil {
			err = info.Claims(&more)
		}
		if err != nil {
			return id, fmt.Errorf("%w (user info request): %w", ErrProvider, err)
		}
		addUserInfo(claims, more)
	}

	return l.control.provider.sessionOf(token.Subject, claims), nil
}
