package integration_test

import (
	"cmp"
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/bizra/bizra/agent/gateway/modelcall"
	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/hook/agentcli"
	"github.com/bizra/bizra/agent/internal/governtest"
	"github.com/bizra/bizra/agent/outbox"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/test/kit/check"
)

// TestStandIn_ReplacesRejectedItem submits an item that no region accepts. It must not block the next ones.
func TestStandIn_ReplacesRejectedItem(t *testing.T) {
	check.E2E(t)

	n := startRegion(t)
	h := governtest.NewHome(t, n.URL)
	step := store.Step{To: outbox.StateComputing, Data: json.RawMessage(`{"to":"computing","task":"no such task"}`)}
	item := &store.Item{Kind: store.ItemCall, Agent: h.AgentID(agentcli.Claude), Step: step}
	governtest.UpdateStore(t, h, func(tx *store.Tx) { check.NoError(t, h.Outbox().Add(tx, tx.Turn("s1"), item)) })

	governtest.RunHook(t, h, governtest.BashBefore("s2", "t1", governtest.DeniedCommand))
	governtest.Flush(t, h)
	st, err := h.Status()
	if err != nil || st.Rejected != 1 || len(st.Unsent) != 0 {
		t.Errorf("%+v, %v; want one rejected record", st, err)
	}
	if got := summarize(readLedger(t, n)); got != "computing!FATE_VIOLATION suspended" {
		t.Errorf("the ledger has %s", got)
	}
}

// TestStandIn_ReplacesUnreadableRows puts other rows into the outbox. They must not block the items behind them.
func TestStandIn_ReplacesUnreadableRows(t *testing.T) {
	check.E2E(t)

	n := startRegion(t)
	h := governtest.NewHome(t, n.URL)
	garbage := map[string]string{"x": `{"version":3}`, "y": `{"version":99}`, "z": "garbage"}
	for session, item := range garbage {
		governtest.TamperWithStore(t, h, "INSERT INTO outbox VALUES (NULL, 'a.b', ?, ?, '{')", session, item)
	}
	governtest.RunHook(t, h, governtest.BashBefore("s1", "t1", governtest.DeniedCommand))
	governtest.Flush(t, h)
	if st, err := h.Status(); err != nil || st.Rejected != len(garbage) || len(st.Unsent) != 0 {
		t.Errorf("%+v, %v; want %d rejected files", st, err, len(garbage))
	}

	// Each record has a session of its own, and sessions arrive in any order.
	got := summarize(readLedger(t, n))
	before, after, hasCall := strings.Cut(" "+got, " computing!FATE_VIOLATION")
	if !hasCall || before+after != strings.Repeat(" suspended", len(garbage)) {
		t.Errorf("the ledger has %q, want the denied call and a record for each other row", got)
	}
}

func TestStandIn_KeepsEffectsAndMatchesLog(t *testing.T) {
	check.E2E(t)

	for name, size := range map[string]int{"refused": 5 << 10, "too long": store.ItemBytesMax} {
		n := startRegion(t)
		h := newManualHome(t, n.URL)
		request := governtest.ModelRequest("s1")
		request.InputMax = responseTokens
		governtest.MustAllowModelCall(t, h, request)
		governtest.UpdateStore(t, h, func(tx *store.Tx) {
			pending := record.PendingModelCalls(tx)[0]
			pending.Data.Meta.Description = strings.Repeat("x", size)
			forgePendingCall(tx, pending)
		})
		check.NoError(t, modelcall.Recover(t.Context(), h.Home))
		governtest.Flush(t, h)

		proofs := readLedger(t, n)
		if summarize(proofs) != "suspended" || tokensIn(proofs) != responseTokens || !strings.Contains(fmt.Sprint(proofs[0].data["effects"]), "send") {
			t.Fatalf("%s: the ledger has %+v, want a stand-in with effects and tokens", name, proofs)
		}
		data, err := policy.ParseInput(homefile.Marshal(proofs[0].data))
		check.NoError(t, err)
		if differs := cmp.Or(record.New(h.Home).Compare(governtest.LogLines(t, h)[0], record.ReadLogFacts(data)), gapsOf(t, h)); differs != "" {
			t.Errorf("%s: log and ledger differ in %s", name, differs)
		}
	}
}

func TestStandIn_IsNotNeededForCredentialLikeNames(t *testing.T) {
	check.E2E(t)

	n := startRegion(t)
	for _, credential := range []string{
		"AKIA" + "Q7ZP3MX2K6WD4TRB", "xoxb-" + "2847193650-8203948571-k3j9x0q7m2p5w8z1c4v6b9n0",
	} {
		for field, set := range map[string]func(*policy.Call){
			"agent":       func(c *policy.Call) { c.Agent = credential },
			"session":     func(c *policy.Call) { c.Session = credential },
			"id":          func(c *policy.Call) { c.ID = "toolu_" + credential },
			"tool":        func(c *policy.Call) { c.Tool, c.Declared = credential, &effect.Declaration{Does: "reads"} },
			"subagent":    func(c *policy.Call) { c.Subagent, c.SubagentType = credential, credential },
			"version":     func(c *policy.Call) { c.AgentVersion = credential },
			"event":       func(c *policy.Call) { c.Event = credential },
			"permissions": func(c *policy.Call) { c.Permissions = "password=" + credential },
			"definition":  func(c *policy.Call) { c.Definition = credential },
			"input": func(c *policy.Call) {
				c.Input, _ = policy.ParseInput(fmt.Appendf(nil, `{"command":"ls","description":%q}`, credential))
			},
		} {
			h := newManualHome(t, n.URL)
			check.NoError(t, h.Configure(func(c *settings.Config) { c.Record = settings.RecordFull }))
			c := governtest.ListCall(t)
			set(c)
			governtest.RunCall(t, h, c)
			governtest.Flush(t, h)

			if got, replaced := listedCalls(t, h), h.Glob(outbox.DirRejected, "*"); got != "allowed:done" || len(replaced) > 0 {
				t.Errorf("with %.4s… in the %s, the region lists %q, with %d stand-ins; want the call",
					credential, field, got, len(replaced))
			}
		}

		h := newManualHome(t, n.URL)
		_, seen := readLedgerFrom(t, n, 1<<40)
		runModelCall(t, h, credential, fmt.Appendf(nil, `{"provider":%q}`, credential)...)
		governtest.Flush(t, h)
		if proofs, _ := readLedgerFrom(t, n, seen); tokensIn(proofs) != responseTokens || summarize(proofs) != "computing=done" {
			t.Errorf("with %.4s… in a request and its receipt, the ledger has %q with %d tokens",
				credential, summarize(proofs), tokensIn(proofs))
		}
		if strings.Contains(fmt.Sprint(readLedger(t, n)), credential) {
			t.Errorf("the ledger has %s", credential)
		}
	}
}
