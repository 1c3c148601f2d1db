package settings_test

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/bizra/bizra/agent/internal/governtest"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/test/kit/check"
)

func TestModels_RequireSignature(t *testing.T) {
	h, key := governtest.NewSignedHome(t, settings.Enforce)
	file := func(url string) error {
		return governtest.WriteFile(h, settings.FileModels, "backends: {gpu: {tier: local, url: '"+url+"'}}")
	}
	service := governtest.Reopen(t, h)
	want := func(when, url, unsigned string) {
		t.Helper()
		c, err := service.Models()
		check.NoError(t, err, h.Reload())
		if got := c.Backends["gpu"].URL; got != url {
			t.Errorf("%s: the active URL is %q, want %q", when, got, url)
		}
		changes := h.UnsignedChanges(nil)
		if (len(changes) == 0) != (unsigned == "") {
			t.Errorf("%s: %d changes are unsigned, want %q", when, len(changes), unsigned)
		}
		if !strings.Contains(fmt.Sprint(changes), unsigned) {
			t.Errorf("%s: the unsigned changes are %v, want %q", when, changes, unsigned)
		}
	}

	check.NoError(t, file("http://ours"))
	want("before the signature", "", `"gpu" in backends is {"tier":"local","url":"http://ours"}`)
	check.NoError(t, h.Sign(key, nil, settings.SettingModels))
	want("after it", "http://ours", "")
	check.NoError(t, file("http://theirs"))
	want("after an edit", "http://ours", "http://theirs")
	check.NoError(t, file("ours"))
	want("with an error", "http://ours", "line 1: backend gpu: url must be")
	if h.CheckDocuments(settings.SettingModels) == nil {
		t.Error("CheckDocuments accepted an invalid file")
	}
	if h.Sign(key, nil, settings.SettingModels) == nil {
		t.Error("Sign accepted an invalid file")
	}

	check.NoError(t, os.Remove(h.Path(settings.FileModels)))
	want("after a deletion", "http://ours", `"gpu" in backends was removed`)
}

func TestModels_InvalidFileDoesNotBlockToolCalls(t *testing.T) {
	h := governtest.NewOfflineHome(t)
	check.NoError(t, governtest.WriteFile(h, settings.FileModels, "port: none"))
	if _, err := h.Models(); !strings.Contains(fmt.Sprint(err), "models.yaml: line 1") {
		t.Errorf("the error is %v, want the file and its line", err)
	}
	governtest.WantVerdict(t, h, "with an invalid file", governtest.NewCall(t, "get_note", `{}`), effect.Allow)
}
