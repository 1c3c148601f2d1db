package models

import (
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strings"

	"github.com/bizra/bizra/guard/secret"
	"github.com/bizra/bizra/internal/userhome"
	"github.com/bizra/bizra/internal/usertext"
)

// apiMessages is Anthropic's API. Its base URLs and its header for the key differ from those of OpenAI's APIs.
const apiMessages = "messages"

// baseURL returns the backend's URL without its query, which [Backend.Prepare] adds.
func (b *Backend) baseURL() string {
	if b.Peer != "" {
		return "http://peer" // the transport knows the address
	}
	base, _, _ := strings.Cut(b.URL, "?")
	return strings.TrimRight(base, "/")
}

// RootURL returns the backend's URL without its query, and without /v1 at its end.
func (b *Backend) RootURL() string {
	if !b.hasPath() {
		return b.baseURL()
	}
	return strings.TrimSuffix(b.baseURL(), "/v1")
}

// hasPath reports whether the backend's URL names more than a server.
func (b *Backend) hasPath() bool { return strings.Count(b.baseURL(), "/") > len("//") }

// AssumesVersion reports whether [Backend.Endpoint] adds /v1 for an API only because the URL has no path.
func (b *Backend) AssumesVersion(api string) bool {
	return api != apiMessages && b.Peer == "" && !b.hasPath() && !b.APIAtRoot
}

// Endpoint returns the URL for a path of one of the [APIs], such as /v1/messages. It follows the official SDKs: a base
// URL of OpenAI includes the version, and one of Anthropic does not. But see [Backend.AssumesVersion].
func (b *Backend) Endpoint(api, path string) string {
	if api == apiMessages || b.Peer != "" || b.AssumesVersion(api) {
		return b.RootURL() + path
	}
	return b.baseURL() + strings.TrimPrefix(path, "/v1")
}

// Prepare adds the backend's key, headers and query to a request of an API, and returns the secrets among them. It
// reads them anew, so a new key applies at once. The error quotes no secret.
func (b *Backend) Prepare(r *http.Request, api string) (secrets []string, err error) {
	resolve := func(setting string) string {
		if !namesSecret(setting) {
			return setting
		}
		value := readSecret(setting)
		if value == "" || !isPrintable(value) || (setting == b.Key && strings.Contains(value, " ")) {
			err = fmt.Errorf("backend %s has no key: %s must contain only the key", b.Name, setting)
		}
		secrets = append(secrets, value)
		return value
	}

	if namesSecret(b.Key) && api == apiMessages {
		r.Header.Set("X-Api-Key", resolve(b.Key))
	} else if namesSecret(b.Key) {
		r.Header.Set("Authorization", "Bearer "+resolve(b.Key))
	}
	for name, setting := range b.Headers {
		r.Header.Set(name, resolve(setting))
	}

	query := r.URL.Query()
	_, inURL, _ := strings.Cut(b.URL, "?")
	fixed, _ := url.ParseQuery(inURL) // Parse has checked it
	maps.Copy(query, fixed)
	for name, setting := range b.Query {
		query.Set(name, resolve(setting))
	}
	r.URL.RawQuery = query.Encode()

	return secrets, err
}

// PreparingTransport returns a transport that calls [Backend.Prepare] for each request of an API. Its client must not
// follow redirects, because they would get the key too.
func (b *Backend) PreparingTransport(api string, next http.RoundTripper) http.RoundTripper {
	return preparingTransport{b, api, next}
}

type preparingTransport struct {
	backend *Backend
	api     string
	next    http.RoundTripper
}

func (p preparingTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	if _, err := p.backend.Prepare(r, p.api); err != nil {
		return nil, err
	}
	return p.next.RoundTrip(r)
}

// namesSecret reports whether a setting is file:PATH or env:NAME.
func namesSecret(setting string) bool {
	source, where, _ := strings.Cut(setting, ":")
	return (source == "env" && where != "") || (source == "file" && isRooted(where))
}

// readSecret returns the secret that a setting names, or "" if it is missing.
func readSecret(setting string) string {
	source, where, _ := strings.Cut(setting, ":")
	if source == "env" {
		return strings.TrimSpace(os.Getenv(where))
	}
	text, _ := readStart(userhome.ExpandTilde(where), 8<<10)
	return strings.TrimSpace(string(usertext.Decode(text)))
}

func isPrintable(text string) bool {
	return !strings.ContainsFunc(text, func(r rune) bool { return r < ' ' || r > '~' })
}

// sendsSecret reports whether requests to the backend have a credential.
func (b *Backend) sendsSecret() bool {
	settings := slices.AppendSeq(slices.Collect(maps.Values(b.Headers)), maps.Values(b.Query))
	return b.Key != "" || slices.ContainsFunc(settings, namesSecret)
}

// isCredential guesses from the name of a header or a parameter whether its value is secret.
func isCredential(name string) bool {
	inQueries := []string{"key", "sig", "code"} // of Google and Azure
	return secret.IsCredentialName(name) || slices.Contains(inQueries, name)
}

// checkAdditions is [Backend.check] for the headers and the query. inURL is the query of the backend's URL.
func (b *Backend) checkAdditions(inURL string) (field, fault string) {
	fixed, err := url.ParseQuery(inURL)
	switch {
	case err != nil:
		return "url", "the query must be in the form ?api-version=2024-10-21"
	case slices.ContainsFunc(slices.Collect(maps.Keys(fixed)), isCredential):
		return "url", "a key in the url would be logged: move it to a file and add `query: {NAME: file:~/PATH}`"
	case b.Peer != "" && len(b.Headers)+len(b.Query) > 0:
		return "peer", "a peer backend can't have headers or a query"
	}

	own := []string{
		"host", "connection", "content-type", "content-length", "content-encoding", "transfer-encoding",
		"accept-encoding",
	}
	for _, name := range slices.Sorted(maps.Keys(b.Headers)) {
		if slices.Contains(own, strings.ToLower(name)) {
			return "headers", "the gateway already sets the " + name + " header: remove it"
		}
	}

	if fault := checkSettings(b.Headers); fault != "" {
		return "headers", fault
	}
	return "query", checkSettings(b.Query)
}

func checkSettings(settings map[string]string) (fault string) {
	for _, name := range slices.Sorted(maps.Keys(settings)) {
		setting := settings[name]
		if !isValidName(name) || strings.ContainsAny(name, `"(),/:;<=>?@[\]{}`) || !isPrintable(setting) {
			return "each name must be a single word such as X-Team, and each value must be a single line of ASCII"
		}
		if !namesSecret(setting) && (isCredential(name) || strings.HasPrefix(setting, "file:")) {
			return name + " must be file:~/PATH, file:/PATH or env:NAME: do not put the key itself in this file"
		}
	}
	return ""
}
