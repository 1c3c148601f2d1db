package govern_test

import (
	"cmp"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/agent/gateway/modelcall"
	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/models"
	"github.com/bizra/bizra/agent/outbox"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/node/nodetest"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

const (
	bot            = "bot"
	responseTokens = 1000
)

// newManualHome makes a home that knows its region, and submits only when the test says so.
func newManualHome(t *testing.T, node string) *Home {
	t.Helper()
	h := newHome(t, node)
	check.NoError(t, h.Configure(func(c *settings.Config) { c.Name = "workstation-" + store.NewID() }))
	h.Outbox().Served.Store(true)
	h.Outbox().AdmissionTimeout = check.Patience

	_, err := h.Refresh(t.Context())
	check.NoError(t, err)
	return h
}

func lsCall(t *testing.T) *policy.Call {
	t.Helper()
	input, err := policy.ParseInput([]byte(`{"command":"ls"}`))
	check.NoError(t, err)
	return &policy.Call{Agent: bot, Session: "s1", ID: store.NewID(), Tool: "Bash", Input: input}
}

// denialReason asks about a harmless call, and returns the reason of its denial, or "".
func denialReason(t *testing.T, h *Home) string {
	t.Helper()
	return h.Before(t.Context(), lsCall(t)).Message()
}

func runCall(t *testing.T, h *Home, c *policy.Call) {
	t.Helper()
	if d := h.Before(t.Context(), c); d.Verdict != effect.Allow {
		t.Fatalf("the answer to %+v is %+v, want that it runs", c, d)
	}
	check.NoError(t, h.After(t.Context(), c, govern.Result{Output: c.Input.AppendCanonical(nil)}))
}

func modelRequest(session string) *modelcall.Request {
	return &modelcall.Request{Agent: bot, Session: session, Model: session, Backend: "b", Tier: models.Edge, Body: []byte("{}")}
}

// runModelCall makes a request that spends responseTokens.
func runModelCall(t *testing.T, h *Home, session string, receipt ...byte) {
	t.Helper()
	ticket, d := h.Meter.Before(t.Context(), modelRequest(session))
	if ticket == nil {
		t.Fatalf("a request to a model is denied: %s", d.Message())
	}
	check.NoError(t, h.Meter.After(t.Context(), ticket, modelcall.Response{InputTokens: responseTokens, Receipt: receipt}))
}

func tokensIn(proofs []recordedProof) (tokens int) {
	for _, p := range proofs {
		if spent, has := p.data["spent"].(map[string]any); has && p.code == "SUCCESS" {
			tokens += int(spent["tokens"].(float64))
		}
	}
	return tokens
}

// retryAfterPause does what the service does when all pauses have ended.
func retryAfterPause(t *testing.T, h *Home) {
	t.Helper()
	for _, pause := range readPauses(t, h) {
		pause.Until = time.Time{}
		setPause(t, h, pause)
	}

	service := outbox.New(h.Settings, h.Store)
	service.SubmitTimeout = check.Patience
	service.AdmissionTimeout = check.Patience
	check.NoError(t, service.SubmitNow(t.Context()))
}

func submitAsOperator(t *testing.T, h *Home, n *nodetest.Node, action operate.Action) {
	t.Helper()
	c := h.Connect(client.Config{})
	defer c.Close()

	receipt, err := action.Submit(t.Context(), c, client.Sender{
		Key:     n.Operator,
		AgentID: outcome.OperatorID(n.Operator.Public()),
	})
	check.NoError(t, err)
	check.NoError(t, receipt.Err())
}

func registerBot(t *testing.T, h *Home, n *nodetest.Node) {
	t.Helper()
	key, err := h.Key(h.AgentID(bot))
	check.NoError(t, err)
	submitAsOperator(t, h, n, operate.RegisterAgent(operate.Agent{
		ID:    h.AgentID(bot),
		Key:   key.Public(),
		Owner: "ada",
		Type:  "PAT",
	}))
}

func wantDenial(t *testing.T, h *Home, when, says string) {
	t.Helper()
	if got := denialReason(t, h); !strings.Contains(got, says) {
		t.Fatalf("%s, a call gets the answer %q, want a denial with %q", when, got, says)
	}
	if ticket, d := h.Meter.Before(t.Context(), modelRequest("s1")); ticket != nil || !strings.Contains(d.Message(), says) {
		t.Fatalf("%s, a request to a model gets the answer %+v, want a denial with %q", when, d, says)
	}

	status, err := h.Status()
	check.NoError(t, err)
	if got := status.Denied[h.AgentID(bot)]; !strings.Contains(got, says) {
		t.Errorf("%s, the status says %q, want %q", when, got, says)
	}
}

// listedCalls returns the verdicts and results of the calls that the region lists, newest first.
func listedCalls(t *testing.T, h *Home) string {
	t.Helper()
	c := h.Connect(client.Config{})
	defer c.Close()
	page, err := c.Calls("").List(t.Context(), wire.CallQuery{})
	check.NoError(t, err)

	var decisions []string
	for _, call := range page.Calls {
		if strings.HasPrefix(call.AgentID, h.Config.Name) {
			decisions = append(decisions, strings.TrimSuffix(string(call.Verdict)+":"+call.Result, ":"))
		}
	}
	return strings.Join(decisions, " ")
}

func gapsOf(t *testing.T, h *Home) string {
	t.Helper()
	c := h.Connect(client.Config{})
	defer c.Close()
	record, err := c.Agent(t.Context(), h.AgentID(bot))
	if err != nil || len(record.Machines) != 1 {
		t.Fatalf("the agent's record is %+v (%v), want one machine", record, err)
	}

	var gaps []string
	for _, gap := range record.Machines[0].Gaps {
		gaps = append(gaps, fmt.Sprint(gap.First, "-", gap.Last))
	}
	return strings.Join(gaps, " ")
}

func TestAdmission_DeniesRevokedAgent(t *testing.T) {
	check.E2E(t)

	for name, learn := range map[string]func(*testing.T, *Home){
		"after a minute without a call": func(t *testing.T, h *Home) {
			var known map[string]any
			path := h.Glob("admissions", "*.json")[0]
			_, err := homefile.ReadJSON(path, &known)
			check.NoError(t, err)
			known["asked"] = time.Now().Add(2*time.Second - time.Minute) // the question may take two seconds
			check.NoError(t, homefile.WriteJSON(path, known, false))
		},
		"after a refused record": retryAfterPause,
	} {
		t.Run(name, func(t *testing.T) {
			n := startRegion(t, func(d *federation.Document) { d.Constitution.Limits.OpenRegistration = false })
			h := newManualHome(t, n.URL)
			wantDenial(t, h, "before its registration", "bizra access register")

			registerBot(t, h, n)
			flush(t, h)
			runModelCall(t, h, "s1")

			submitAsOperator(t, h, n, operate.RevokeAgent(h.AgentID(bot), "lost"))
			learn(t, h)
			wantDenial(t, h, name, "is revoked in region")

			check.NoError(t, n.Down())
			retryAfterPause(t, h)
			restarted, err := openHome(h.Dir)
			check.NoError(t, err)
			wantDenial(t, restarted, "offline and after a restart", "is revoked in region")
			check.NoError(t, n.Up(t.Context()))

			// The person does what the denials say.
			check.NoError(t, os.Remove(h.KeyPath(h.AgentID(bot))))
			wantDenial(t, h, "with a new key", "bizra access register")
			registerBot(t, h, n)
			runCall(t, h, lsCall(t))

			retryAfterPause(t, h)
			if tokens := tokensIn(readLedger(t, n)); tokens != responseTokens || outboxLen(t, h) != 0 || gapsOf(t, h) != "" {
				t.Errorf("the ledger has %d tokens and the gaps %q, and %d records wait; want all that the old key left",
					tokens, gapsOf(t, h), outboxLen(t, h))
			}
		})
	}
}

func TestFlush_AvoidsSessionOpenedByAnotherAgent(t *testing.T) {
	check.E2E(t)

	n := startRegion(t)
	for name, invited := range map[string]bool{"for itself": false, "and invites the victim": true} {
		h := newManualHome(t, n.URL)
		c := h.Connect(client.Config{})
		t.Cleanup(c.Close)

		taken := h.Outbox().SessionOf(&store.Turn{CLI: "s1", Number: 1})
		data := map[string]any{"session": taken}
		if invited {
			data["agents"] = []string{h.AgentID(bot)}
		}
		receipt, err := operate.Action{Name: "session.open", Data: data}.Submit(t.Context(), c, client.Sender{
			Key:     fsmtest.Key("eve"),
			AgentID: "eve",
		})
		check.NoError(t, err)
		check.NoError(t, receipt.Err())

		runCall(t, h, lsCall(t))
		runCall(t, h, lsCall(t))
		flush(t, h)
		session, err := c.Session(t.Context(), taken)
		check.NoError(t, err)
		if got := listedCalls(t, h); strings.Count(got, "allowed") != 2 || session.Last.State != "init" {
			t.Errorf("eve opens the session %s: the region lists %q, and hers is %s; want both calls in another one",
				name, got, session.Last.State)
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
			"tool":        func(c *policy.Call) { c.Tool = credential },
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
			c := lsCall(t)
			set(c)
			runCall(t, h, c)
			flush(t, h)

			if got, replaced := listedCalls(t, h), h.Glob(outbox.DirRejected, "*"); got != "allowed:done" || len(replaced) > 0 {
				t.Errorf("with %.4s… in the %s, the region lists %q, with %d stand-ins; want the call",
					credential, field, got, len(replaced))
			}
		}

		h := newManualHome(t, n.URL)
		_, seen := readLedgerFrom(t, n, 1<<40)
		runModelCall(t, h, credential, fmt.Appendf(nil, `{"provider":%q}`, credential)...)
		flush(t, h)
		if proofs, _ := readLedgerFrom(t, n, seen); tokensIn(proofs) != responseTokens || summarize(proofs) != "computing=done" {
			t.Errorf("with %.4s… in a request and its receipt, the ledger has %q with %d tokens",
				credential, summarize(proofs), tokensIn(proofs))
		}
		if strings.Contains(fmt.Sprint(readLedger(t, n)), credential) {
			t.Errorf("the ledger has %s", credential)
		}
	}
}

func TestStandIn_KeepsEffectsAndMatchesLog(t *testing.T) {
	check.E2E(t)

	for name, size := range map[string]int{"refused": 5 << 10, "too long": store.ItemBytesMax} {
		n := startRegion(t)
		h := newManualHome(t, n.URL)
		request := modelRequest("s1")
		request.InputMax = responseTokens
		mustAllowModelCall(t, h, request)
		updateStore(t, h, func(tx *store.Tx) {
			pending := record.ModelCalls(tx)[0]
			pending.Data.Meta.Description = strings.Repeat("x", size)
			forgePendingCall(tx, pending)
		})
		check.NoError(t, modelcall.Recover(t.Context(), h.Home))
		flush(t, h)

		proofs := readLedger(t, n)
		if summarize(proofs) != "suspended" || tokensIn(proofs) != responseTokens || !strings.Contains(fmt.Sprint(proofs[0].data["effects"]), "send") {
			t.Fatalf("%s: the ledger has %+v, want a stand-in with effects and tokens", name, proofs)
		}
		data, err := policy.ParseInput(homefile.Marshal(proofs[0].data))
		check.NoError(t, err)
		if differs := cmp.Or(record.New(h.Home).Compare(logLines(t, h)[0], record.LoggedIn(data)), gapsOf(t, h)); differs != "" {
			t.Errorf("%s: log and ledger differ in %s", name, differs)
		}
	}
}

func TestVerdict_CallThatRanBeforeNewRuleIsDeniedButDone(t *testing.T) {
	check.E2E(t)

	n := startRegion(t)
	h := newManualHome(t, n.URL)
	runCall(t, h, lsCall(t))
	flush(t, h)

	runModelCall(t, h, "s1")
	adoptDocument(t, n, func(d *federation.Document) {
		rule := effect.Rule{
			Name:     "silent",
			Decision: effect.Deny,
			Match:    effect.Match{Does: []effect.Verb{"send"}},
			Message:  "No.",
		}
		d.Constitution.Rules = append(d.Constitution.Rules, rule)
	})
	flush(t, h)

	want := strings.Repeat("denied:done ", 2) + "allowed:done"
	if got, tokens := listedCalls(t, h), tokensIn(readLedger(t, n)); got != want || tokens != responseTokens {
		t.Errorf("the region lists %q with %d tokens, want the request as done under each constitution, with %d",
			got, tokens, responseTokens)
	}
}

func TestFlush_DeletedRecordsLeaveGap(t *testing.T) {
	check.E2E(t)

	n := startRegion(t)
	for deleted, want := range map[string]string{"": "", store.File: "2-3", store.File + " " + store.DirCounters: "2-0"} {
		h := newManualHome(t, n.URL)
		runCall(t, h, lsCall(t))
		flush(t, h)

		runCall(t, h, lsCall(t))
		runCall(t, h, lsCall(t))
		for dir := range strings.FieldsSeq(deleted) {
			check.NoError(t, os.RemoveAll(h.Path(dir)))
		}
		runCall(t, h, lsCall(t))
		flush(t, h)

		if got := gapsOf(t, h); got != want {
			t.Errorf("after deleting %q, the region shows the gaps %q, want %q", deleted, got, want)
		}
	}
}

func TestStoreOverdue_RecordsCallWithoutResultOnce(t *testing.T) {
	check.E2E(t)

	n := startRegion(t)
	h := newManualHome(t, n.URL)
	denialReason(t, h)

	for _, step := range []struct {
		after time.Duration
		want  string
	}{
		{0, ""},
		{2 * record.OverdueAfter, "suspended"},
		{4 * record.OverdueAfter, "suspended"},
		{2 * record.OverdueKept, "suspended"},
	} {
		record.New(h.Home).StoreOverdue(t.Context(), time.Now().Add(step.after))
		flush(t, h)
		if got := summarize(readLedger(t, n)); got != step.want {
			t.Errorf("%v after the call, the ledger has %q, want %q", step.after, got, step.want)
		}
	}
	var left []store.Pending
	updateStore(t, h, func(tx *store.Tx) { left = tx.AllPending() })
	if len(left) > 0 {
		t.Errorf("the calls %v are still pending, want none", left)
	}
}

// TestRecord_KeepsLookalikeCallsApart tries orders of events in which two calls look like one.
func TestRecord_KeepsLookalikeCallsApart(t *testing.T) {
	check.E2E(t)

	n := startRegion(t)
	for _, test := range []struct {
		name   string
		id     string
		events string // "+" asks about a command and "-" reports its result; a second word names another asker
	}{
		{"an id returns after each turn", "1", "+ls, end, +ls, end, +ls"},
		{"an id returns after its result", "1", "+ls, -ls, +ls"},
		{"an id returns after a long time", "1", "+ls, overdue, +ls"},
		{"two agents have one id", "1", "+ls, +ls agent, -ls, -ls agent"},
		{"two processes have one id", "1", "+ls, +ls process, -ls, -ls process"},
		{"equal calls have no result", "", "+ls, +ls, +ls"},
		{"equal calls run beside another", "", "+ls, +ls, +pwd, -ls, -ls"},
		{"an equal call begins before the last is submitted", "", "+ls, -ls, +ls, flush"},
	} {
		h := newManualHome(t, n.URL)
		other := reopen(t, h)
		owner, err := other.OwnCalls(t.Context())
		check.NoError(t, err)
		t.Cleanup(func() { check.NoError(t, owner.Close()) })
		other.Outbox().Served.Store(true)

		for event := range strings.SplitSeq(test.events+", end, flush", ", ") {
			event, asker, _ := strings.Cut(event, " ")
			c, through := lsCall(t), h
			c.ID = test.id
			c.Input, _ = policy.ParseInput(fmt.Appendf(nil, `{"command":%q}`, event[1:]))
			switch asker {
			case "agent":
				c.Agent = "other"
			case "process":
				through = other
			}

			switch {
			case event == "end":
				check.NoError(t, h.End(t.Context(), record.Session{Agent: bot, ID: c.Session}))
			case event == "flush":
				flush(t, h)
			case event == "overdue":
				record.New(h.Home).StoreOverdue(t.Context(), time.Now().Add(2*record.OverdueAfter))
			case event[0] == '+':
				through.Before(t.Context(), c)
			default:
				check.NoError(t, through.After(t.Context(), c, govern.Result{}))
			}
		}

		if got, want := listedCalls(t, h), strings.Count(test.events, "+"); len(strings.Fields(got)) != want {
			t.Errorf("%s: the region lists %q, want %d calls", test.name, got, want)
		}
	}
}

func TestAdmission_UnregisteredAgentCannotFillOutbox(t *testing.T) {
	check.E2E(t)

	n := startRegion(t, func(d *federation.Document) { d.Constitution.Limits.OpenRegistration = false })
	h := newManualHome(t, n.URL)
	denialReason(t, h)
	retryAfterPause(t, h)
	fillOutbox(t, h, outbox.ItemsMax/2-outboxLen(t, h))

	for _, command := range []string{"ls", askedCommand, deniedCommand} {
		c := lsCall(t)
		c.Input, _ = policy.ParseInput(fmt.Appendf(nil, `{"command":%q}`, command))
		if d := h.Before(t.Context(), c); d.Verdict != effect.Deny || outboxLen(t, h) != outbox.ItemsMax/2 {
			t.Errorf("%s gets %s, and %d records wait; want a denial that adds none", command, d.Verdict, outboxLen(t, h))
		}
	}
}
