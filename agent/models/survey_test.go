package models

import (
	"crypto/sha256"
	"crypto/tls"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"
)

func TestSurvey_TracksWeightsAndPausesWhenIdle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, dir := newFakeNetwork(), t.TempDir()
		r := newTestRegistry(t, dir, allTiersConfig, n)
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

			n.setServer(llamaHost, llamaResponses("same-name", path))
			<-time.After(time.Second + time.Millisecond)
			if got := weights(r); got != "" && got != want {
				t.Errorf("%v: before it is hashed, the digest is that of another file", file)
			}

			synctest.Wait()
			if got, shared := weights(r), weights(newTestRegistry(t, dir, allTiersConfig, n)); got != want || shared != want {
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

		n.setServer(llamaHost, llamaResponses("new", ""))
		if describeRoute(t.Context(), r, "chat", "llama") != "edge llama/new" {
			t.Error("the first request after a pause got the old model")
		}
	})
}

func TestIsOutage_NotIfBackendRefusesHandshake(t *testing.T) {
	backend := httptest.NewUnstartedServer(http.NotFoundHandler())
	backend.TLS = &tls.Config{ClientAuth: tls.RequireAnyClientCert, MaxVersion: tls.VersionTLS12}
	backend.Config.ErrorLog = log.New(io.Discard, "", 0)
	backend.StartTLS()
	defer backend.Close()

	request := httptest.NewRequestWithContext(t.Context(), http.MethodGet, backend.URL, nil)
	if _, err := backend.Client().Transport.RoundTrip(request); err == nil || IsOutage(err) {
		t.Errorf("got %v, want an error that is no outage", err)
	}
}
