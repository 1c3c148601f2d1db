package ui_test

import (
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/node/nodetest"
	"github.com/bizra/bizra/node/ui"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/verify"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

// newLedgerSite serves a new region. Entry 1 opens a session, FATE refuses entry 2, a rule refuses entry 3, and entry 4
// is accepted.
func newLedgerSite(t *testing.T) (*site, *nodetest.Node) {
	t.Helper()
	n, err := nodetest.Start(t.Context())
	if err != nil {
		t.Fatal(err)
	}

	c, err := client.New(client.Config{URLs: []string{n.URL}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		c.Close()
		if err := n.Stop(); err != nil {
			t.Error(err)
		}
	})

	s := newSite(t, func(cfg *ui.Config) {
		cfg.Region = c
		cfg.Calls = nil
		cfg.Approvals = nil
	})
	if text := visibleText(s.get("/", http.StatusOK)); !strings.Contains(text, "No agent has made a call today") || !strings.Contains(text, "bizra dev --traffic") {
		t.Errorf("an empty ledger does not say what to run: %s", text)
	}

	a := &sessionWriter{TB: t, Sender: (&fsmtest.Federation{Document: n.Document}).Agent("ada", 0), region: c, session: "s1", wantDenied: 2}
	wipe := effect.Effect{Does: "delete", What: "data", Where: "remote", Whole: true, Lost: true, Labels: "production"}
	head := a.signStep("open", "", map[string]any{"region": "a"})
	a.signTransition(head, "computing", "tool", "Bash", "input", map[string]any{"command": "echo hi > notes.txt"}, "effects", []any{})
	a.signTransition(head, "computing", "tool", "wipe", "effects", []any{wipe.Fields()})
	a.signTransition(a.signTransition(head, "computing", "tool", hostileText, "meta", map[string]any{"description": hostileText}), "validated")
	a.submitSigned()

	check.Eventually(t, check.Patience, "the index and a certificate cover the steps", func() bool {
		ids, _ := rowsOf(s.get("/ledger", http.StatusOK))
		return len(ids) > 5 && strings.Contains(s.get("/ledger/"+ids[0], http.StatusOK), "Download bundle")
	})
	return s, n
}

func TestLedgerPage(t *testing.T) {
	check.E2E(t)

	s, n := newLedgerSite(t)
	for path, want := range map[string][]string{
		"/ledger?since=2h": {
			"in the past 2 hours. 2 were denied or held.", "FATE 2 refused", "FATE: Fidelity is 0",
			"Rule database",
		},
		"/ledger/0": {"Generated", "started its ledger", "passed no gates"},
		"/ledger/1": {"Open session s1", "Session passed s1, init"},
		"/ledger/2": {
			"echo hi > notes.txt", "FATE 0.00, 3 of 4 measured", "Fidelity failed declared no changes, but changes files",
			"by the leader",
		},
		"/ledger/3": {"Ethics failed rule", "Wipes a database that may not be local"},
		"/ledger/4": {
			"as the agent describes it", "FATE passed; ethics self-reported", "Fidelity not measured", "passed no owner",
			"Budget passed call 1 of 1,134 (macro)", "bizra verify entry-4.json",
		},
		"/ledger/5": {"Move session s1 to validated", "Followsentry 4"},
		"/calls":    {"FATE: Fidelity is 0"},
	} {
		text := s.get(path, http.StatusOK)
		for _, w := range want {
			if !strings.Contains(visibleText(text), w) {
				t.Errorf("%s does not say %q: %s", path, w, visibleText(text))
			}
		}
		if strings.ContainsAny(text, "\x1b\u202e") || strings.Contains(text, "<script>") {
			t.Errorf("%s lets a text of an agent through", path)
		}
	}

	if text := s.get("/ledger", http.StatusOK); strings.Contains(text, ">Attested<") || !strings.Contains(text, ">Committed<") {
		t.Errorf("the entries of a region that is alone are not just committed: %s", visibleText(text))
	}

	for query, want := range map[string][]string{
		"outcome=denied":      {"3", "2"},
		"gate=fate":           {"3", "2"},
		"text=gate:budget":    nil,
		"text=3":              {"3"},
		"action=session.open": {"1"},
		"text=s1&before=3":    {"2", "1"},
		"agent=nobody":        nil,
	} {
		if ids, _ := rowsOf(s.get("/ledger?"+query, http.StatusOK)); !slices.Equal(ids, want) {
			t.Errorf("%s selects the entries %v, want %v", query, ids, want)
		}
	}

	if text := s.get("/calls/3", http.StatusOK); !strings.Contains(text, `href="/sessions/s1"`) {
		t.Errorf("a call does not link to its session:\n%s", text)
	}
	if text := visibleText(s.get("/calls", http.StatusOK)); !strings.Contains(text, "Rule database") || strings.Contains(text, "Wipes") {
		t.Errorf("the row of a denied call must have its rule's name, and not its message: %s", text)
	}
	if text := s.get("/ledger/999", http.StatusNotFound); !strings.Contains(text, "This entry was not found.") {
		t.Errorf("a missing entry: %s", visibleText(text))
	}
	expectWords(t, s.get("/sessions/unopened", http.StatusNotFound), "first call was held or denied")

	s.get("/ledger?gate=garden", http.StatusBadRequest)
	s.get("/ledger/0/proof", http.StatusNotFound)
	trust, err := verify.NewTrust(n.Document.Canonical(), "")
	if err != nil {
		t.Fatal(err)
	}
	if v, err := trust.Verify([]byte(s.get("/ledger/2/proof", http.StatusOK))); err != nil || v.Entry.Index != 2 {
		t.Errorf("the proof is %+v, %v; want a valid one of entry 2", v, err)
	}
}

// TestLedgerPage_CountsStaleTipApartFromEnvelopeDenials: a step on an old head has a good signature.
func TestLedgerPage_CountsStaleTipApartFromEnvelopeDenials(t *testing.T) {
	check.E2E(t)

	a := newSessionWriter(t)
	old := a.openSession("s1")
	a.signTransition(old, "computing")
	a.signTransition(old, "computing")
	a.wantDenied++
	a.submitSigned()
	expectSubstrings(t, visibleText(a.newSite(t).get("/ledger", http.StatusOK)), "Envelope 0 refused", "1 out of date")
}

func TestLedgerPage_FormatsDocPathsAsCode(t *testing.T) {
	check.E2E(t)

	s := newRulesRig(t)
	entry := s.submitCall("guided", nil)
	const document = `<code>docs/spec/protocol.md</code>`
	if text := s.get("/ledger/"+entry, http.StatusOK); !strings.Contains(text, document) {
		t.Errorf("the message of a denial names no document:\n%s", withoutTags(text))
	}
}

func TestLedgerPage_NamesOperatorWhoDecided(t *testing.T) {
	check.E2E(t)

	receipt := &outcome.Receipt{}
	receipt.Code = pci.Success
	receipt.Ruling = &outcome.RuleDecision{ApprovedBy: "ada"}
	decision := wire.Entry{Index: 7, Action: "approval.grant", AgentID: "operator-600e2f02", Receipt: receipt}
	s := newSiteWithResponses(t, sharedNode.URL, map[string]any{
		"/v1/entries": wire.Entries{Entries: []wire.Entry{decision}},
	})

	expectWords(t, s.get("/ledger", http.StatusOK), ", as ada")
}
