package models

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func configTestCases() map[string]string {
	backend := func(fields ...string) string { return "backends:\n  b:\n    " + strings.Join(fields, "\n    ") }
	model := func(entry string) string { return backend("tier: pool", "url: https://a", "models:", "  "+entry) }
	many := func(n int) (text string) {
		for i := range n {
			text += fmt.Sprintf("\n  b%d: {tier: local, url: 'http://a'}", i)
		}
		return "backends:" + text
	}

	all := map[string]string{}
	for _, c := range [][2]string{
		{allTiersConfig, ""},
		{many(backendsMax), ""},
		{many(backendsMax + 1), "line 1: at most 32"},
		{strings.Repeat("#", fileBytesMax), ""},
		{strings.Repeat("#", fileBytesMax+1), "limit of 65536"},
		{"port: 65536", "line 1: port must be"},
		{"backends: [a]", "line 1: the value has the wrong type"},
		{backend("teir: edge"), "line 3: field teir not found: see"},
		{backend("url: http://a", "tier: cloud"), "line 4: backend b: tier must be"},
		{backend("tier: edge"), "line 2: backend b: either url or peer"},
		{backend("tier: edge", "url: localhost:8080"), "line 4: backend b: url must be in the form"},
		{backend("tier: edge", "url: http://[::1]:8080"), ""},
		{backend("tier: edge", "url: http://127.0.0.1.example.com"), "line 4: backend b: tier edge means this machine"},
		{backend("tier: edge", "peer: /ip4/127.0.0.1/tcp/1/p2p/x"), "line 4: backend b: a peer backend must have tier pool"},
		{backend("tier: local", "url: https://me:sk-secret@a"), "must not contain a password"},
		{backend("tier: local", "url: https://a?key=sk-secret"), "a key in the url"},
		{backend("tier: local", "url: https://a", "headers: {api-key: sk-secret}"), "line 5: backend b: api-key must"},
		{backend("tier: local", "url: https://a", "query: {code: sk-secret}"), "code must be file:"},
		{backend("tier: local", "url: https://a", "headers: {Host: b}"), "already sets the Host header"},
		{backend("tier: local", "url: https://a", `headers: {A: "b\nC: d"}`), "single line"},
		{backend("tier: local", "url: http://a", "headers: {api-key: env:K}"), "unencrypted"},
		{backend("tier: local", "url: https://me:sk-secret@a:x"), "url must be in the form"},
		{backend("tier: local", "url: https://a", "key: sk-secret"), "line 5: backend b: key must be"},
		{backend("tier: local", "url: http://a", "key: env:K"), "unencrypted"},
		{backend("tier: local", "url: http://a", "key: passthrough"), "unencrypted"},
		{backend("tier: local", "url: http://a", "key: env:K", "plain_http: true"), ""},
		{backend("tier: local", "url: http://a", "apis: [gemini]"), "line 5: backend b: supported APIs are"},
		{backend("tier: pool", "url: https://a"), "list the models"},
		{model("m: {input: 1}"), `line 6: model "m": a price requires both`},
		{model("m: {input: 10000, output: 0}"), ""},
		{model("m: {input: 10001, output: 0}"), "a price must be between"},
		{model("m: {input: .nan, output: 0}"), "a price must be between"},
		{model("m: {context: -1}"), "context and max_output"},
		{model("m: {weights: sha256:00}"), "weights must be"},
		{model("a*b: {}"), "* allowed only at the end"},
		{"aliases:\n  fast: [nobody]", `line 2: alias "fast"`},
	} {
		all[c[0]] = c[1]
	}

	return all
}

func TestParse(t *testing.T) {
	for text, want := range configTestCases() {
		_, err := Parse([]byte(text))
		if got := fmt.Sprint(err); (err == nil) != (want == "") || !strings.Contains(got, want) || strings.Contains(got, "sk-secret") || strings.Contains(got, "models.B") {
			t.Errorf("%.200q gives %v, want %q", text, err, want)
		}
	}
}

func TestParse_EmbeddingsRequireBackendAndModel(t *testing.T) {
	for value, valid := range map[string]bool{"llama/mini": true, "llama": false, "other/mini": false} {
		if _, err := Parse([]byte(allTiersConfig + "embeddings: " + value)); (err == nil) != valid {
			t.Errorf("embeddings: %s gives %v, want valid: %v", value, err, valid)
		}
	}
}

func TestParse_ValidatesPaymentTerms(t *testing.T) {
	for terms, want := range map[string]string{
		"pay_to: acme, credits_per_million: [0.5, 100000], credits_per_day: 1": "<nil>",
		"credits_per_million: [1, 1], credits_per_day: 1":                      "pay_to",
		"pay_to: acme, credits_per_million: [1], credits_per_day: 1":           "two prices",
		"pay_to: acme, credits_per_million: [-1, 1], credits_per_day: 1":       "two prices",
		"pay_to: acme, credits_per_million: [1, 100001], credits_per_day: 1":   "two prices",
		"pay_to: acme, credits_per_million: [1, 1]":                            "credits_per_day",
		"pay_to: acme, credits_per_million: [1, 1], credits_per_day: 100001":   "credits_per_day",
	} {
		_, err := Parse([]byte("backends: {bob: {tier: pool, peer: /p2p/x, models: {m: {}}, " + terms + "}}"))
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("a peer with %s gives %v, want %s", terms, err, want)
		}
	}
}

// FuzzModels uses a text as the file, as each response of a backend, and as the cache.
func FuzzModels(f *testing.F) {
	for _, text := range []string{
		allTiersConfig, "null", "~", "{}", "---", llamaResponses("a", "/dev/zero")["/v1/models"],
		`{"data":[{"id":"a"}],"models":[{"name":"a","digest":"b"}]}`,
	} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if added, err := Add([]byte(text), "llama", Edge, "http://"+llamaHost); err == nil {
			if c, err := Parse(added); err != nil || c.BackendAt("http://"+llamaHost) == "" {
				t.Errorf("the result %q lacks the backend: %v", added, err)
			}
		}

		n, dir := newFakeNetwork(), t.TempDir()
		n.setServer(llamaHost, map[string]string{"/v1/models": text, "/props": text, "/api/tags": text, "/api/ps": text})
		if err := os.WriteFile(filepath.Join(dir, fileCache), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := newTestRegistry(t, dir, allTiersConfig, n).List(t.Context()); err != nil {
			t.Error(err)
		}
	})
}

func TestParse_RejectsInvalidBackendNameAndQuery(t *testing.T) {
	for backend, want := range map[string]string{
		`a/b: {tier: local, url: "https://a"}`:   "a backend name must be a single short word",
		`b: {tier: local, url: "https://a?%zz"}`: "the query must be in the form",
	} {
		if _, err := Parse([]byte("backends: {" + backend + "}")); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s gives %v, want %q", backend, err, want)
		}
	}
}
