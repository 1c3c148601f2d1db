package ui_test

import (
	"context"
	"net/http"
	"regexp"
	"testing"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/node/nodetest"
	"github.com/bizra/bizra/node/ui"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/verify"
	"github.com/bizra/bizra/test/kit/check"
)

// TestCallsPage_ServesVerifiableBundle downloads the proof of a call from its page, and verifies it offline.
func TestCallsPage_ServesVerifiableBundle(t *testing.T) {
	check.E2E(t)

	n, err := nodetest.Start(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := n.Stop(); err != nil {
			t.Error(err)
		}
	})

	c, err := client.New(client.Config{URLs: []string{n.URL}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	key, err := pci.GenerateKey()
	if err != nil {
		t.Fatal(err)
	}

	session, err := c.OpenSession(t.Context(), "s1", client.Sender{Key: key, AgentID: "ada.builder"})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := session.Do(t.Context(), client.Action{
		Tool: "use_bash", Description: "Runs the tests.", Input: map[string]any{"command": "go test"},
		Effects: []effect.Effect{{Does: "run", What: "code", Where: "project"}},
	}, func(context.Context) error { return nil }); err != nil {
		t.Fatal(err)
	}

	s := newSite(t, func(cfg *ui.Config) {
		cfg.Region = c
		cfg.Calls = nil
		cfg.Approvals = nil
	})

	var link []string
	check.Eventually(t, check.Patience, "a certificate covers the call", func() bool {
		if ids, _ := rowsOf(s.get("/calls", http.StatusOK)); len(ids) == 1 {
			link = regexp.MustCompile(`href="(/calls/[^"]*/proof)"`).FindStringSubmatch(s.get("/calls/"+ids[0], http.StatusOK))
		}
		return len(link) > 0
	})

	trust, err := verify.NewTrust(n.Document.Canonical(), "")
	if err != nil {
		t.Fatal(err)
	}
	if v, err := trust.Verify([]byte(s.get(link[1], http.StatusOK))); err != nil || v.Entry.Outcome.Code != pci.Success {
		t.Errorf("the proof is %+v, %v; want a valid one of an accepted call", v, err)
	}
	s.get("/calls/nothing/proof", http.StatusNotFound)
}
