package models

import (
	"fmt"
	"os"
	"strings"
	"testing"
)

func TestList_DiscoveredServersAreUnusedUntilAdded(t *testing.T) {
	n := newFakeNetwork()
	r := newTestRegistry(t, t.TempDir(), "", n)
	l, err := r.List(t.Context())
	if err != nil || len(l.Backends) != 0 || len(l.Found) != 2 || l.Found[0].Name != "llama" || l.Found[1].Name != "ollama" {
		t.Fatalf("the list is %+v, %v", l, err)
	}
	if got := describeRoute(t.Context(), r, "chat", "smol.gguf"); !strings.Contains(got, "bizra models add") {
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

		r = newTestRegistry(t, t.TempDir(), string(text), n)
		if l, _ := r.List(t.Context()); len(l.Found) != 1 || describeRoute(t.Context(), r, "chat", "smol.gguf") != "edge llama/smol.gguf" {
			t.Errorf("with %q the list is %+v", text, l)
		}
		if _, err := Add(text, "llama", Edge, "http://127.0.0.1:1"); err == nil {
			t.Error("a name was added twice")
		}
	}

	n.setServer(llamaHost, map[string]string{"/v1/models": "<html>"})
	if l, _ := newTestRegistry(t, t.TempDir(), "", n).List(t.Context()); len(l.Found) != 1 {
		t.Errorf("a web server counts as llama.cpp: %+v", l.Found)
	}
}

func TestList_SendsKeyOnlyToItsBackend(t *testing.T) {
	n, dir := newFakeNetwork(), t.TempDir()
	n.setServer("api.example.com", map[string]string{"/v1/models": "wrong key sk-secret"})
	file := strings.Replace(allTiersConfig, "apis: [chat]", "key: file:"+dir+"/openai.key", 1)
	for _, want := range []string{"has no key", "401"} {
		l, err := newTestRegistry(t, dir, file, n).List(t.Context())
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

func TestCheck_NamesSettingForAPIAtRoot(t *testing.T) {
	n := newFakeNetwork()
	n.setServer(llamaHost, map[string]string{"/models": `{"data":[{"id":"m"}]}`})
	r := newTestRegistry(t, t.TempDir(), "", n)

	backend := Backend{Tier: Edge, URL: "http://" + llamaHost}
	if got := r.Check(t.Context(), backend); !strings.Contains(got.Problem, "api_at_root") {
		t.Errorf("got the problem %q, want advice on api_at_root", got.Problem)
	}

	backend.APIAtRoot = true
	if got := r.Check(t.Context(), backend); got.Health != Up || len(got.Models) != 1 {
		t.Errorf("with api_at_root, got %+v, want one model", got)
	}
}
