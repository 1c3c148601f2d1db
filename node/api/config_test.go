package api_test

import (
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/bizra/bizra/node/api"
	"github.com/bizra/bizra/node/internal/auth"
)

func TestConfig(t *testing.T) {
	reg := prometheus.NewRegistry
	for name, c := range map[string]struct {
		cfg  api.Config
		says string
	}{
		"no registry":   {api.Config{}, "Registry"},
		"open, and not": {api.Config{Registry: reg(), Open: true, SSO: &auth.SSO{}}, "Open"},
	} {
		if _, err := api.New(&fakeBackend{}, c.cfg); err == nil || !strings.Contains(err.Error(), c.says) {
			t.Errorf("%s: %v, want an error that names %s", name, err, c.says)
		}
	}

	if _, err := api.New(nil, api.Config{Registry: reg()}); err == nil {
		t.Error("a server without a backend")
	}

	one := reg()
	if _, err := api.New(&fakeBackend{}, api.Config{Registry: one}); err != nil {
		t.Error(err)
	}
	if _, err := api.New(&fakeBackend{}, api.Config{Registry: one}); err == nil {
		t.Error("two servers on one registry would mix their metrics")
	}
}
