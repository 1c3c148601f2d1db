package client_test

import (
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

// TestUnixSocket_BypassesProxy reads from a node on a Unix socket while an HTTP proxy is set.
func TestUnixSocket_BypassesProxy(t *testing.T) {
	check.E2E(t)

	t.Setenv("HTTP_PROXY", "http://127.0.0.1:1") // nobody listens there
	dir, err := os.MkdirTemp("", "bizra")        //nolint:usetesting // t.TempDir is too long for a socket on some systems
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)

	path := filepath.Join(dir, "a 100%#?.sock")
	l, err := net.Listen("unix", path)
	if err != nil {
		t.Fatal(err)
	}

	server := &http.Server{
		ReadHeaderTimeout: check.Patience,
		Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Content-Type", wire.MediaJSON)
			_, _ = w.Write([]byte(`{"region":"` + strings.TrimPrefix(r.URL.Path, "/v1/") + `"}`))
		}),
	}

	served := make(chan error, 1)
	go func() { served <- server.Serve(l) }()
	c, err := client.New(client.Config{URLs: []string{"unix://" + path}, RetriesMax: -1})
	if err != nil {
		t.Fatal(err)
	}

	p, err := c.Policy(t.Context())
	check.NoError(t, err)
	check.Equal(t, p.Region, "policy")

	c.Close()
	if err := server.Close(); err != nil {
		t.Fatal(err)
	}

	<-served
	_, err = c.Policy(t.Context())
	checkErrorContains(t, err, path)
	if strings.Contains(err.Error(), ".invalid") {
		t.Errorf("the error is %v, want no placeholder host in it", err)
	}
}

func TestUnixSocket_ValidatesURL(t *testing.T) {
	for url, ok := range map[string]bool{
		"unix:///run/bizra.sock": true,
		"unix://":                false,
		"unix:///":               false,
		"unix://run/bizra.sock":  false,
		"unix:///a?b=c":          true,
	} {
		if _, err := client.New(client.Config{URLs: []string{url}}); (err == nil) != ok {
			t.Errorf("New with %q: %v, want success: %v", url, err, ok)
		}
	}
}
