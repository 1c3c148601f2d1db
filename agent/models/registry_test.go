package models

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
)

func TestRoute_ResolvesModelNames(t *testing.T) {
	n := newFakeNetwork()
	r := newTestRegistry(t, t.TempDir(), allTiersConfig, n)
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
		if got := describeRoute(t.Context(), r, "chat", name); got != want {
			t.Errorf("%s goes to %s, want %s", name, got, want)
		}
	}

	for _, name := range []string{
		"other", "llama/other", "ollama", "", "gpt-*", "gpt-\n", "gpt-" + strings.Repeat("x", nameBytesMax),
		"https://evil.example/v1",
	} {
		if got := describeRoute(t.Context(), r, "chat", name); !strings.HasPrefix(got, "true") || !strings.Contains(got, "available models are fast, smol.gguf, big:cloud") {
			t.Errorf("%q goes to %s, want an error with the known names", name, got)
		}
	}

	if got := describeRoute(t.Context(), r, "messages", "gpt-5") + describeRoute(t.Context(), r, "messages", "fast"); !strings.HasSuffix(got, "translate between APIsedge llama/smol.gguf, local team/qwen") {
		t.Errorf("an API that the provider lacks gives %s", got)
	}
	if asked := fmt.Sprint(n.requests()); strings.Contains(asked, "example") {
		t.Errorf("routing asked the pool: %s", asked)
	}
}

func TestRoute_DescribesTargets(t *testing.T) {
	r := newTestRegistry(t, t.TempDir(), allTiersConfig, newFakeNetwork())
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
		if got := fmt.Sprintf("%v %q %d %v %d", all[0].Price, all[0].Weights, all[0].Context, all[0].Truncates, all[0].MaxOutput); got != want {
			t.Errorf("%s has %s, want %s", name, got, want)
		}
	}
}

func TestTarget_MayHaveCut(t *testing.T) {
	small, refuses := Target{Context: 4096, Truncates: true}, Target{Context: 4096}
	if small.MayHaveCut(12_000, 3000) || !small.MayHaveCut(50_000, 900) || !small.MayHaveCut(9000, 4095) || refuses.MayHaveCut(50_000, 4096) {
		t.Error("want a mark for a long request or a full context, and only if the backend cuts")
	}
}

func TestRoute_DoesNotFallBackToPoolWhileBackendIsDown(t *testing.T) {
	n, dir := newFakeNetwork(), t.TempDir()
	describeRoute(t.Context(), newTestRegistry(t, dir, allTiersConfig, n), "chat", "qwen")
	n.setServer(ollamaHost, nil)
	restarted := newTestRegistry(t, dir, allTiersConfig, n)
	if got := describeRoute(t.Context(), restarted, "chat", "gpt-oss:20b"); got != "edge ollama/gpt-oss:20b" {
		t.Errorf("it goes to %s", got)
	}
	if got := describeRoute(t.Context(), restarted, "chat", "other"); !strings.Contains(got, "backend ollama is down") {
		t.Errorf("the error is %s", got)
	}
}

func TestRoute_NameCannotEscapeTier(t *testing.T) {
	n, dir := newFakeNetwork(), t.TempDir()
	file := strings.NewReplacer("gpt-*", `"*"`, `11434/v1"`, `11434/v1", models: {"*": {}}`).Replace(allTiersConfig)
	n.setServer("gpu:8000", map[string]string{"/v1/models": `{"data":[{"id":"llama/typo"},{"id":"ollama"}]}`})
	r := newTestRegistry(t, dir, file, n)
	for name, want := range map[string]string{
		"llama/typo":       "true unknown",
		"ollama":           "true unknown",
		"ollama/COPY":      "true unknown",
		"ollama/big:CLOUD": "true unknown",
		"ollama/new:cloud": "pool ollama/new:cloud",
		"other/typo":       "pool openai/other/typo",
	} {
		if got := describeRoute(t.Context(), r, "chat", name); !strings.HasPrefix(got, want) {
			t.Errorf("%s goes to %s, want %s", name, got, want)
		}
	}

	n.setServer(ollamaHost, map[string]string{"/v1/models": "wrong key"})
	if got := describeRoute(t.Context(), newTestRegistry(t, dir, file, n), "chat", "ollama/copy"); got != "pool ollama/copy:latest" {
		t.Errorf("while Ollama lists no models, one of its cloud goes to %s", got)
	}
}

func TestNames_ListsOnlyRoutableNames(t *testing.T) {
	n := newFakeNetwork()
	n.setServer(ollamaHost, nil)
	r := newTestRegistry(t, t.TempDir(), strings.Replace(allTiersConfig, "gpt-*", "gpt-5", 1), n)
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

func TestRoute_ExplainsSkippedAliasChoices(t *testing.T) {
	n := newFakeNetwork()
	n.setServer("gpu:8000", nil)
	r := newTestRegistry(t, t.TempDir(), allTiersConfig+`
  near: [llama/smoll.gguf, ollama, team/qwen, llama]
  far: [llama/smoll.gguf, openai/gpt-mini]
  spare: [team/qwen, openai/gpt-mini]
  typo: [llama/smoll.gguf]
  down: [team/qwen]`, n)
	const typo, several = `backend llama does not serve model "smoll.gguf"`, "backend ollama does not serve exactly one model, so the alias must specify one"
	const withheld = "backend openai is less private, so it gets no prompt until that is corrected"
	targets, err := r.Route(t.Context(), "chat", "near")
	if err != nil || !strings.HasPrefix(targets[0].Why, "choice 4 of 4 for alias near; "+typo+"; "+several+"; backend team is down: ") {
		t.Errorf("got %+v and %v, want a reason for each earlier choice", targets, err)
	}

	for name, want := range map[string]string{
		"typo":  "true unknown model in alias typo: " + typo,
		"far":   "true unknown model in alias far: " + typo + "; " + withheld,
		"spare": "pool openai/gpt-mini",
		"down":  "false no backend is available for alias down: backend team is down",
	} {
		if got := describeRoute(t.Context(), r, "chat", name); !strings.HasPrefix(got, want) {
			t.Errorf("%s gives %s, want %s", name, got, want)
		}
	}

	if l, err := r.List(t.Context()); err != nil || fmt.Sprint(l.Faults) != "map[far:["+typo+" "+withheld+"] near:["+typo+" "+several+"] typo:["+typo+"]]" {
		t.Errorf("the listing is %+v and %v, want the faults of far, near and typo", l, err)
	}
}

func BenchmarkRoute(b *testing.B) {
	r := newTestRegistry(b, b.TempDir(), allTiersConfig, newFakeNetwork())
	for b.Loop() {
		if _, err := r.Route(b.Context(), "chat", "smol.gguf"); err != nil {
			b.Fatal(err)
		}
	}
}

func TestRegistry_ReportsUnreadableConfiguration(t *testing.T) {
	r := New(Options{Dir: t.TempDir(), Config: func() (*Config, error) { return nil, io.ErrUnexpectedEOF }})
	_, listErr := r.List(t.Context())
	_, namesErr := r.Names(t.Context())
	_, routeErr := r.Route(t.Context(), "", "m")
	_, backendErr := r.RouteToBackend("", "b")
	for i, err := range []error{listErr, namesErr, routeErr, backendErr} {
		if !errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, ErrUnknownModel) {
			t.Errorf("call %d: %v, want only the error of the configuration", i, err)
		}
	}
}
