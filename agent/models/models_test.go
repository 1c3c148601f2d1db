package models

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// network has the servers of a test. Each is a set of answers by path, under its host and port.
type network struct {
	mu      sync.Mutex
	servers map[string]map[string]string
	asked   []string // host, path and credentials of each request
}

func (n *network) set(host string, answers map[string]string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.servers[host] = answers
}

func (n *network) requests() []string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.asked
}

func (n *network) RoundTrip(r *http.Request) (*http.Response, error) {
	n.mu.Lock()
	defer n.mu.Unlock()

	n.asked = append(n.asked, r.URL.Host+r.URL.Path+" "+r.Header.Get("Authorization"))
	if n.servers[r.URL.Host] == nil {
		return nil, net.UnknownNetworkError("connection refused")
	}

	body, ok := n.servers[r.URL.Host][r.URL.Path]
	w := httptest.NewRecorder()
	if strings.HasPrefix(body, "wrong key") {
		w.WriteHeader(http.StatusUnauthorized)
	} else if !ok {
		w.WriteHeader(http.StatusNotFound)
	}

	_, _ = w.WriteString(body)
	return w.Result(), nil
}

const llamaHost, ollamaHost = "127.0.0.1:8080", "127.0.0.1:11434"

func llamaWith(name, file string) map[string]string {
	return map[string]string{
		"/v1/models": `{"data":[{"id":"` + name + `","owned_by":"llamacpp"}]}`,
		"/props":     `{"model_path":"` + file + `","default_generation_settings":{"n_ctx":1024}}`,
	}
}

func newNetwork() *network {
	return &network{servers: map[string]map[string]string{llamaHost: llamaWith("smol.gguf", "smol.gguf"), ollamaHost: {
		"/v1/models": `{"data":[{"id":"gpt-oss:20b"},{"id":"qwen:latest"},{"id":"big:cloud"},{"id":"copy:latest"}]}`,
		"/api/tags": `{"models":[{"name":"gpt-oss:20b","digest":"aa"},{"name":"qwen:latest","digest":"bb"},{"name":"big:cloud","digest":"cc"},
			{"name":"copy:latest","digest":"dd","remote_host":"https://ollama.com"}]}`,
		"/api/ps": `{"models":[{"name":"qwen:latest","digest":"bb","context_length":8192}]}`,
	}, "gpu:8000": {"/v1/models": `{"data":[{"id":"qwen"},{"id":"org/large"}]}`}}}
}

const everyTier = `
backends:
  llama: {tier: edge, url: "http://127.0.0.1:8080"}
  ollama: {tier: edge, url: "http://localhost:11434/v1"}
  team: {tier: local, url: "http://gpu:8000"}
  openai:
    tier: pool
    url: https://api.example.com/v1
    apis: [chat]
    models:
      gpt-*: {}
      gpt-mini*: {input: 0.25, cached: 0.025, output: 2, max_output: 100}
aliases:
  fast: [llama, team/qwen, openai/gpt-mini]
`

func registryOf(t testing.TB, dir, file string, n *network) *Registry {
	t.Helper()
	c, err := Parse([]byte(strings.ReplaceAll(file, "localhost", "127.0.0.1")))
	if err != nil {
		t.Fatal(err)
	}
	r := New(Options{Dir: dir, Config: func() (*Config, error) { return c, nil }})
	r.transport = &http.Transport{TLSNextProto: map[string]func(string, *tls.Conn) http.RoundTripper{}}
	r.transport.RegisterProtocol("http", n)
	r.transport.RegisterProtocol("https", n)
	return r
}

func routed(ctx context.Context, r *Registry, api, name string) string {
	targets, err := r.Route(ctx, api, name)
	if err != nil {
		return fmt.Sprint(errors.Is(err, ErrUnknownModel), " ", err)
	}
	var all []string
	for _, t := range targets {
		all = append(all, t.Backend.Tier+" "+t.Backend.Name+"/"+t.Model)
	}
	return strings.Join(all, ", ")
}

func TestRoute(t *testing.T) {
	n := newNetwork()
	r := registryOf(t, t.TempDir(), everyTier, n)
	for name, want := range map[string]string{
		"smol.gguf":      "edge llama/smol.gguf",
		"llama":          "edge llama/smol.gguf",
		"qwen":           "edge ollama/qwen:latest",
		"team/qwen":      "local team/qwen",
		"org/large":      "local team/org/large",
		"team/org/large": "local team/org/large",
		"gpt-oss:20b":    "edge ollama/gpt-oss:20b",
		"gpt-5":          "pool openai/gpt-5",
		"big:cloud":      "pool ollama/big:cloud",
		"copy":           "pool ollama/copy:latest",
		"fast":           "edge llama/smol.gguf, local team/qwen, pool openai/gpt-mini",
	} {
		if got := routed(t.Context(), r, "chat", name); got != want {
			t.Errorf("%s goes to %s, want %s", name, got, want)
		}
	}

	for _, name := range []string{
		"other", "llama/other", "ollama", "", "gpt-*", "gpt-\n", "gpt-" + strings.Repeat("x", nameBytesMax),
		"https://evil.example/v1",
	} {
		if got := routed(t.Context(), r, "chat", name); !strings.HasPrefix(got, "true") || !strings.Contains(got, "available models are fast, smol.gguf, big:cloud") {
			t.Errorf("%q goes to %s, want an error with the known names", name, got)
		}
	}

	if got := routed(t.Context(), r, "messages", "gpt-5") + routed(t.Context(), r, "messages", "fast"); !strings.HasSuffix(got, "translate between APIsedge llama/smol.gguf, local team/qwen") {
		t.Errorf("an API that the provider lacks gives %s", got)
	}
	if asked := fmt.Sprint(n.requests()); strings.Contains(asked, "example") {
		t.Errorf("routing asked the pool: %s", asked)
	}
}

func TestTargets(t *testing.T) {
	r := registryOf(t, t.TempDir(), everyTier, newNetwork())
	for name, want := range map[string]string{ // price, weights, context, cuts, limit of output
		"llama":       `&{0 0 0 {0 0 0 0 0 0 0 0}} "" 1024 false 1024`,
		"qwen":        `&{0 0 0 {0 0 0 0 0 0 0 0}} "ollama:bb" 8192 true 4096`,
		"gpt-oss:20b": `&{0 0 0 {0 0 0 0 0 0 0 0}} "ollama:aa" 4096 true 4096`,
		"big:cloud":   `<nil> "ollama:cc" 0 false 4096`,
		"gpt-5":       `<nil> "" 0 false 4096`,
		"gpt-mini-2":  `&{0.25 0.025 2 {0 0 0 0 0 0 0 0}} "" 0 false 100`,
	} {
		all, err := r.Route(t.Context(), "", name)
		if err != nil {
			t.Fatal(err)
		}
		if got := fmt.Sprintf("%v %q %d %v %d", all[0].Price, all[0].Weights, all[0].Context, all[0].Cuts, all[0].MaxOutput); got != want {
			t.Errorf("%s has %s, want %s", name, got, want)
		}
	}
}

func TestPromptThatOllamaMayCutIsMarked(t *testing.T) {
	small, refuses := Target{Context: 4096, Cuts: true}, Target{Context: 4096}
	if small.MayHaveCut(12_000, 3000) || !small.MayHaveCut(50_000, 900) || !small.MayHaveCut(9000, 4095) || refuses.MayHaveCut(50_000, 4096) {
		t.Error("want a mark for a long request or a full context, and only if the backend cuts")
	}
}

func TestModelOfABackendThatIsDownStaysOutOfThePool(t *testing.T) {
	n, dir := newNetwork(), t.TempDir()
	routed(t.Context(), registryOf(t, dir, everyTier, n), "chat", "qwen")
	n.set(ollamaHost, nil)
	restarted := registryOf(t, dir, everyTier, n)
	if got := routed(t.Context(), restarted, "chat", "gpt-oss:20b"); got != "edge ollama/gpt-oss:20b" {
		t.Errorf("it goes to %s", got)
	}
	if got := routed(t.Context(), restarted, "chat", "other"); !strings.Contains(got, "backend ollama is down") {
		t.Errorf("the error is %s", got)
	}
}

func TestNoNameTakesAPromptToAFartherTier(t *testing.T) {
	n, dir := newNetwork(), t.TempDir()
	file := strings.NewReplacer("gpt-*", `"*"`, `11434/v1"`, `11434/v1", models: {"*": {}}`).Replace(everyTier)
	n.set("gpu:8000", map[string]string{"/v1/models": `{"data":[{"id":"llama/typo"},{"id":"ollama"}]}`})
	r := registryOf(t, dir, file, n)
	for name, want := range map[string]string{
		"llama/typo":       "true unknown",
		"ollama":           "true unknown",
		"ollama/COPY":      "true unknown",
		"ollama/big:CLOUD": "true unknown",
		"ollama/new:cloud": "pool ollama/new:cloud",
		"other/typo":       "pool openai/other/typo",
	} {
		if got := routed(t.Context(), r, "chat", name); !strings.HasPrefix(got, want) {
			t.Errorf("%s goes to %s, want %s", name, got, want)
		}
	}

	n.set(ollamaHost, map[string]string{"/v1/models": "wrong key"})
	if got := routed(t.Context(), registryOf(t, dir, file, n), "chat", "ollama/copy"); got != "pool ollama/copy:latest" {
		t.Errorf("while Ollama lists no models, one of its cloud goes to %s", got)
	}
}

func TestNamesAreThoseThatRoute(t *testing.T) {
	n := newNetwork()
	n.set(ollamaHost, nil)
	r := registryOf(t, t.TempDir(), strings.Replace(everyTier, "gpt-*", "gpt-5", 1), n)
	all, err := r.Names(t.Context())
	if want := "fast gpt-5 llama llama/smol.gguf openai/gpt-5 org/large qwen smol.gguf team/org/large team/qwen"; err != nil || strings.Join(all, " ") != want {
		t.Errorf("the names are %v (%v), want %s", all, err, want)
	}

	for _, name := range all {
		if _, err := r.Route(t.Context(), "", name); err != nil {
			t.Error(err)
		}
	}

	if asked := fmt.Sprint(n.requests()); strings.Contains(asked, "example") {
		t.Errorf("the pool was asked: %s", asked)
	}
}

func TestAliasSaysWhyItSkipsAChoice(t *testing.T) {
	n := newNetwork()
	n.set("gpu:8000", nil)
	r := registryOf(t, t.TempDir(), everyTier+`
  far: [llama/smoll.gguf, ollama, team/qwen, openai/gpt-mini]
  typo: [llama/smoll.gguf]
  down: [team/qwen]`, n)
	const typo, several = `backend llama does not serve model "smoll.gguf"`, "backend ollama does not serve exactly one model, so the alias must specify one"
	targets, err := r.Route(t.Context(), "chat", "far")
	if err != nil || !strings.HasPrefix(targets[0].Why, "choice 4 of 4 for alias far; "+typo+"; "+several+"; backend team is down: ") {
		t.Errorf("got %+v and %v, want a reason for each earlier choice", targets, err)
	}

	for name, want := range map[string]string{
		"typo": "true unknown model in alias typo: " + typo,
		"down": "false no backend is available for alias down: backend team is down",
	} {
		if got := routed(t.Context(), r, "chat", name); !strings.HasPrefix(got, want) {
			t.Errorf("%s gives %s, want %s", name, got, want)
		}
	}

	if l, err := r.List(t.Context()); err != nil || fmt.Sprint(l.Faults) != "map[far:["+typo+" "+several+"] typo:["+typo+"]]" {
		t.Errorf("the listing is %+v and %v, want the faults of far and typo", l, err)
	}
}

func TestWeightsFollowTheServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, dir := newNetwork(), t.TempDir()
		r := registryOf(t, dir, everyTier, n)
		go r.Run(t.Context())
		weights := func(r *Registry) string {
			all, err := r.Route(t.Context(), "chat", "llama")
			if err != nil {
				t.Fatal(err)
			}
			return all[0].Weights
		}

		for _, file := range []struct{ name, text string }{
			{"a.gguf", "GGUF one"},
			{"b.gguf", "GGUF two"},
			{"b.gguf", "GGUF changed"},
			{"secret", "1234"},
			{"c-00001-of-00002.gguf", "GGUF part"},
		} {
			path, want := filepath.Join(dir, file.name), ""
			if err := os.WriteFile(path, []byte(file.text), 0o600); err != nil {
				t.Fatal(err)
			}
			if len(file.name) == len("a.gguf") && file.name != "secret" {
				want = fmt.Sprintf("sha256:%x", sha256.Sum256([]byte(file.text)))
			}

			n.set(llamaHost, llamaWith("same-name", path))
			<-time.After(time.Second + time.Millisecond)
			if got := weights(r); got != "" && got != want {
				t.Errorf("%v: before it is hashed, the digest is that of another file", file)
			}

			synctest.Wait()
			if got, shared := weights(r), weights(registryOf(t, dir, everyTier, n)); got != want || shared != want {
				t.Errorf("%v: the digest is %q, and %q in another process; want %q", file, got, shared, want)
			}
		}

		<-time.After(10*time.Second + time.Millisecond)
		before := len(n.requests())
		weights(r)
		if len(n.requests()) != before {
			t.Error("a request to a busy backend waited for a survey")
		}

		<-time.After(busyFor + time.Second)
		before = len(n.requests())
		<-time.After(time.Hour)
		if len(n.requests()) != before {
			t.Error("an idle registry asks its backends")
		}

		n.set(llamaHost, llamaWith("new", ""))
		if routed(t.Context(), r, "chat", "llama") != "edge llama/new" {
			t.Error("the first request after a pause got the old model")
		}
	})
}

func TestFoundServersGetNoRequestUntilTheyAreAdded(t *testing.T) {
	n := newNetwork()
	r := registryOf(t, t.TempDir(), "", n)
	l, err := r.List(t.Context())
	if err != nil || len(l.Backends) != 0 || len(l.Found) != 2 || l.Found[0].Name != "llama" || l.Found[1].Name != "ollama" {
		t.Fatalf("the list is %+v, %v", l, err)
	}
	if got := routed(t.Context(), r, "chat", "smol.gguf"); !strings.Contains(got, "bizra models add") {
		t.Errorf("the request goes to %s", got)
	}

	for _, was := range []string{
		"", "# mine\n", "# mine\nport: 9", "backends: # mine\n", "backends: {}",
		"# mine\nbackends:\n  a: {tier: local, url: 'http://a'}\nport: 9\n",
	} {
		text, err := Add([]byte(was), l.Found[0].Name, Edge, l.Found[0].Address)
		if err != nil || strings.Contains(was, "mine") != strings.Contains(string(text), "# mine") {
			t.Fatalf("%q becomes %q, %v", was, text, err)
		}

		r = registryOf(t, t.TempDir(), string(text), n)
		if l, _ := r.List(t.Context()); len(l.Found) != 1 || routed(t.Context(), r, "chat", "smol.gguf") != "edge llama/smol.gguf" {
			t.Errorf("with %q the list is %+v", text, l)
		}
		if _, err := Add(text, "llama", Edge, "http://127.0.0.1:1"); err == nil {
			t.Error("a name was added twice")
		}
	}

	n.set(llamaHost, map[string]string{"/v1/models": "<html>"})
	if l, _ := registryOf(t, t.TempDir(), "", n).List(t.Context()); len(l.Found) != 1 {
		t.Errorf("a web server counts as llama.cpp: %+v", l.Found)
	}
}

func TestKeyGoesOnlyToItsBackend(t *testing.T) {
	n, dir := newNetwork(), t.TempDir()
	n.set("api.example.com", map[string]string{"/v1/models": "wrong key sk-secret"})
	file := strings.Replace(everyTier, "apis: [chat]", "key: file:"+dir+"/openai.key", 1)
	for _, want := range []string{"has no key", "401"} {
		l, err := registryOf(t, dir, file, n).List(t.Context())
		if last := l.Backends[3]; err != nil || last.Health != Down || !strings.Contains(last.Problem, want) || strings.Contains(fmt.Sprint(l), "sk-secret") {
			t.Errorf("the list is %+v, %v; want the problem %q and no key", l, err, want)
		}
		if err := os.WriteFile(dir+"/openai.key", []byte("sk-secret\n"), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	if asked := fmt.Sprint(n.requests()); strings.Count(asked, "sk-secret") != 1 || !strings.Contains(asked, "api.example.com/v1/models Bearer sk-secret") {
		t.Errorf("the requests were %s", asked)
	}
}

func TestEndpoint(t *testing.T) {
	for base, want := range map[string][2]string{ // before /responses, and before /messages
		"":                      {"/v1", "/v1"},
		"/":                     {"/v1", "/v1"},
		"/api/v1/":              {"/api/v1", "/api/v1"},
		"/api/paas/v4":          {"/api/paas/v4", "/api/paas/v4/v1"},
		"/v1beta/openai/":       {"/v1beta/openai", "/v1beta/openai/v1"},
		"/v1/account/anthropic": {"/v1/account/anthropic", "/v1/account/anthropic/v1"},
		"/a%2Fb?next=/v1":       {"/a%2Fb", "/a%2Fb/v1"},
	} {
		for i, api := range []string{"responses", "messages"} {
			backend := &Backend{URL: "https://v1" + base}
			if got, want := backend.Endpoint(api, "/v1/"+api), "https://v1"+want[i]+"/"+api; got != want {
				t.Errorf("%s gives %s, want %s", backend.URL, got, want)
			}
		}
	}
}

func faultyFiles() map[string]string {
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
		{everyTier, ""},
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
	for text, want := range faultyFiles() {
		_, err := Parse([]byte(text))
		if got := fmt.Sprint(err); (err == nil) != (want == "") || !strings.Contains(got, want) || strings.Contains(got, "sk-secret") || strings.Contains(got, "models.B") {
			t.Errorf("%.200q gives %v, want %q", text, err, want)
		}
	}
}

// FuzzModels uses a text as the file, as each answer of a backend, and as the cache.
func FuzzModels(f *testing.F) {
	for _, text := range []string{
		everyTier, "null", "~", "{}", "---", llamaWith("a", "/dev/zero")["/v1/models"],
		`{"data":[{"id":"a"}],"models":[{"name":"a","digest":"b"}]}`,
	} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if added, err := Add([]byte(text), "llama", Edge, "http://"+llamaHost); err == nil {
			if c, err := Parse(added); err != nil || c.At("http://"+llamaHost) == "" {
				t.Errorf("the result %q lacks the backend: %v", added, err)
			}
		}

		n, dir := newNetwork(), t.TempDir()
		n.set(llamaHost, map[string]string{"/v1/models": text, "/props": text, "/api/tags": text, "/api/ps": text})
		if err := os.WriteFile(filepath.Join(dir, fileCache), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := registryOf(t, dir, everyTier, n).List(t.Context()); err != nil {
			t.Error(err)
		}
	})
}

func BenchmarkRoute(b *testing.B) {
	r := registryOf(b, b.TempDir(), everyTier, newNetwork())
	for b.Loop() {
		if _, err := r.Route(b.Context(), "chat", "smol.gguf"); err != nil {
			b.Fatal(err)
		}
	}
}

func TestEmbeddingsNameABackendAndAModel(t *testing.T) {
	for value, valid := range map[string]bool{"llama/mini": true, "llama": false, "other/mini": false} {
		if _, err := Parse([]byte(everyTier + "embeddings: " + value)); (err == nil) != valid {
			t.Errorf("embeddings: %s gives %v, want valid: %v", value, err, valid)
		}
	}
}

func TestTermsOfPayment(t *testing.T) {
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
