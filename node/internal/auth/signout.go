package auth

import (
	"maps"
	"net/http"
	"time"
)

// signOut makes this node refuse a browser's cookie. Its other windows have open streams, which still carry it.
func (c *SSO) signOut(r *http.Request) {
	cookie := c.sessionCookieOf(r)
	cipher := c.cookieCipher()
	hasToken := cipher.decrypt(purposeToken, cookie, new(string)) == nil
	if !hasToken && cipher.decrypt(purposeSession, cookie, new(any)) != nil {
		return // anybody could fill the memory with others
	}

	c.signedOutMu.Lock()
	defer c.signedOutMu.Unlock()
	if c.signedOut == nil {
		c.signedOut = map[string]time.Time{}
	}
	maps.DeleteFunc(c.signedOut, func(_ string, at time.Time) bool {
		return time.Since(at) > tokenRemember+clocksDiffer
	})
	c.signedOut[cookie] = time.Now()
}

// HasSignedOut reports whether a request's cookie is that of a browser that has signed out at this node.
func (c *SSO) HasSignedOut(r *http.Request) bool {
	c.signedOutMu.Lock()
	defer c.signedOutMu.Unlock()
	_, found := c.signedOut[c.sessionCookieOf(r)]
	return found
}

// sessionCookieOf returns "" if the request has none.
func (c *SSO) sessionCookieOf(r *http.Request) string {
	if cookie, err := r.Cookie(c.sessionCookieName(r)); err == nil {
		return cookie.Value
	}
	return ""
}
