package govern_test

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/bizra/bizra/agent/gateway/modelcall"
	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/internal/redact"
	"github.com/bizra/bizra/agent/models"
	"github.com/bizra/bizra/agent/outbox"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/governance/budget"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/test/kit/check"
)

const leakedToken = "ghp_" + "k7Rm2Vq9Lp4Zs8Wd3Hn6Bc1Jf5Gt0YuAe2Xo"

func promptTo(tier, prompt string) *modelcall.Request {
	return &modelcall.Request{
		Agent:     "a",
		Session:   "s",
		API:       "chat",
		Model:     "smol",
		Backend:   "b",
		Tier:      tier,
		Why:       "it is the first",
		InputMax:  700,
		OutputMax: 300,
		Body:      fmt.Appendf(nil, `{"model":"smol","messages":[{"role":"user","content":%q}]}`, prompt),
		Price:     &models.Price{Input: 3, Cached: 0.3, Output: 15},
	}
}

func okResponse() modelcall.Response {
	return modelcall.Response{
		Body:         []byte("data: {\"text\":\"Paris\"}\n\n"),
		InputTokens:  5000,
		CachedTokens: 1000,
		OutputTokens: 10,
		FirstToken:   time.Now(),
	}
}

func mustAllowModelCall(t testing.TB, h *Home, m *modelcall.Request) *modelcall.Ticket {
	t.Helper()
	ticket, d := h.Meter.Before(t.Context(), m)
	if ticket == nil || d.Verdict != effect.Allow {
		t.Fatalf("a request to the tier %s: %+v, want it allowed", m.Tier, d)
	}
	return ticket
}

// withRule returns the default rules and one more, as a team writes it.
func withRule(t *testing.T, rule string) *constitution.Constitution {
	t.Helper()
	c, err := constitution.Parse([]byte("version: 4\nextends: default\nrules:\n  - name: tier\n    message: Use another model.\n    " + rule + "\n"))
	check.NoError(t, err)
	return c
}

// responsesIn returns the steps of a region that have data.spent.
func responsesIn(proofs []recordedProof) []recordedProof {
	return slices.DeleteFunc(slices.Clone(proofs), func(p recordedProof) bool { return p.data["spent"] == nil })
}

func TestModelCall_IsDeniedIfItCannotBeRecorded(t *testing.T) {
	h := newOfflineHome(t)
	for _, m := range []*modelcall.Request{
		promptTo("cloud", ""),
		{Session: "s", Tier: models.Edge, Model: strings.Repeat("m", redact.IDBytesMax+1)},
		{Session: "s", Tier: models.Edge, Model: "\xff"},
	} {
		if ticket, d := h.Meter.Before(t.Context(), m); ticket != nil || d.Verdict != effect.Deny {
			t.Errorf("the model %.20q of the tier %s: %+v, want a denial", m.Model, m.Tier, d)
		}
	}

	fillOutbox(t, h, outbox.ItemsMax)
	if ticket, d := h.Meter.Before(t.Context(), promptTo(models.Edge, "")); ticket != nil || !strings.Contains(d.Message(), outbox.ErrFull.Error()) {
		t.Errorf("with a full outbox: %+v, want a denial", d)
	}
}

func TestModelCall_OfPausedAgentLeavesRoomInOutbox(t *testing.T) {
	h := newOfflineHome(t)
	fillOutbox(t, h, outbox.ItemsMax/2)
	setPause(t, h, store.Pause{Agent: h.AgentID("a"), Problem: "not registered"})
	if ticket, d := h.Meter.Before(t.Context(), promptTo(models.Edge, "")); ticket != nil || !strings.Contains(d.Message(), "not registered") {
		t.Errorf("an agent whose records the region refuses gets %+v, want a denial", d)
	}
	mustAllowModelCall(t, h, boundedModelRequest("s", 1, 1))
}

// TestModelCall_RecordsEveryOutcome records every kind of outcome in one session, beside a tool call.
func TestModelCall_RecordsEveryOutcome(t *testing.T) {
	check.E2E(t)

	n := startRegion(t)
	h := newHome(t, n.URL)
	gone, cancel := context.WithCancel(t.Context())
	cancel()
	m, tool := promptTo(models.Pool, "What is the capital of France?"), shellCall(t, "t1", "ls")
	tool.Agent, tool.Session = m.Agent, m.Session
	check.NoError(t, h.Meter.After(t.Context(), mustAllowModelCall(t, h, m), okResponse()))
	wantVerdict(t, h, "a tool call", tool, effect.Allow)
	check.NoError(t, h.After(t.Context(), tool, govern.Result{}),
		h.Meter.After(t.Context(), mustAllowModelCall(t, h, m), modelcall.Response{Truncated: true}),
		h.Meter.After(t.Context(), mustAllowModelCall(t, h, m), modelcall.Response{Error: "status 401 for " + leakedToken, InputTokens: -1}),
		h.Meter.After(gone, mustAllowModelCall(t, h, m), modelcall.Response{Interrupted: true, Estimated: true, OutputTokens: 1 << 62}))
	if ticket, d := h.Meter.Before(t.Context(), promptTo(models.Pool, leakedToken)); ticket != nil || !strings.Contains(d.Message(), "GitHub token") || strings.Contains(d.Message(), leakedToken[4:]) {
		t.Errorf("a secret for the pool: %+v, want a denial that names its kind", d)
	}
	late := mustAllowModelCall(t, h, m)
	check.NoError(t, h.End(t.Context(), record.Session{Agent: m.Agent, ID: m.Session}), h.Meter.After(t.Context(), late, okResponse()))
	flush(t, h)

	proofs := readLedger(t, n)
	//nolint:dupword // one word for each proof
	const want = "computing=done computing=done computing=done computing=failed computing=failed computing!"
	if got := summarize(proofs); !strings.HasPrefix(got, want) || !strings.HasSuffix(got, " terminated computing=done") {
		t.Fatalf("the ledger has %s", got)
	}
	answers := responsesIn(proofs)
	checkPrevious(t, proofs[:len(proofs)-1])
	for i, proof := range proofs {
		if afterCut := i == 3; (proof.data["observation"] == 0.5) != afterCut {
			t.Errorf("step %d has the observation %v, want 0.5 only after the cut answer", i, proof.data["observation"])
		}
	}
	for _, part := range []string{
		`"spent":{"cost":15450,"tokens":5010}`, `"cached_tokens":1000`, `"model":"smol"`, `"tier":"pool"`,
		`"first_token_ms"`,
	} {
		if !strings.Contains(dataOf(t, answers[0]), part) {
			t.Errorf("the answer's step lacks %s: %s", part, dataOf(t, answers[0]))
		}
	}
	checkDigest(t, h, proofs[0], string(m.Body))
	answer := answers[0].meta("inference").(map[string]any)["answer"]
	checkDigest(t, h, recordedProof{data: map[string]any{"input": answer}}, string(okResponse().Body))
	checkBundles(t, n.Document, n.URL, answers[0])
	log := homefile.Encode(logLines(t, h))
	for _, text := range []string{"France", "Paris", leakedToken[4:]} {
		if strings.Contains(fmt.Sprint(string(log), proofs), text) {
			t.Errorf("the log or the ledger has the text %s", text)
		}
	}
	wantSameAsLog(t, h, proofs, 8, "")
	tamperWithStore(t, h, `UPDATE log SET line = replace(line, '"cost":15450', '"cost":1')
		WHERE position = (SELECT min(position) FROM log WHERE line LIKE '%"cost":15450%')`)
	wantSameAsLog(t, h, proofs, 7, "answer")
}

// wantSameAsLog compares the log with the proofs. differs is the only difference, if there is one.
func wantSameAsLog(t *testing.T, h *Home, proofs []recordedProof, want int, differs string) {
	t.Helper()
	same, differ, err := record.New(h.Home).CompareLog(func(yield func(record.Entry, error) bool) {
		for _, p := range slices.Backward(proofs) {
			data, err := pci.Parse([]byte(dataOf(t, p)), pci.Limits{})
			if !yield(record.Entry{At: time.Now(), Data: data}, err) {
				return
			}
		}
	})
	if err != nil || same != want || len(differ) != min(len(differs), 1) || differs != "" && differ[0].What != differs {
		t.Errorf("%d records agree with their proofs and %v differ (%v), want %d and %q",
			same, differ, err, want, differs)
	}
}

// TestModelCall_HasOneResponseDespiteConcurrencyAndCrash checks that each request has exactly one answer in the ledger.
func TestModelCall_HasOneResponseDespiteConcurrencyAndCrash(t *testing.T) {
	check.E2E(t)

	n := startRegion(t)
	h := newHome(t, n.URL)
	var running sync.WaitGroup
	for range 20 {
		ticket := mustAllowModelCall(t, h, promptTo(models.Edge, "hello"))
		running.Go(func() {
			if err := h.Meter.After(t.Context(), ticket, okResponse()); err != nil {
				t.Error(err)
			}
		})
	}

	mustAllowModelCall(t, h, promptTo(models.Edge, "never answered"))
	running.Wait()
	h = reopen(t, h)
	check.NoError(t, modelcall.Recover(t.Context(), h.Home), modelcall.Recover(t.Context(), h.Home))
	flush(t, h)
	proofs := readLedger(t, n)
	if got, want := summarize(proofs), strings.Repeat("computing=done ", 20)+"computing=failed"; got != want {
		t.Fatalf("the ledger has %s, want %s", got, want)
	}

	for _, part := range []string{`"interrupted":true`, `"estimated":true`, `"spent":{"cost":6600,"tokens":1000}`} {
		if lost := dataOf(t, proofs[len(proofs)-1]); !strings.Contains(lost, part) {
			t.Errorf("the lost answer lacks %s: %s", part, lost)
		}
	}

	wantSameAsLog(t, h, proofs, 21, "")
}

// TestModelCall_RunsWithApprovalOrInObserveMode lets a request pass with a person's approval, and in the mode observe.
func TestModelCall_RunsWithApprovalOrInObserveMode(t *testing.T) {
	check.E2E(t)

	n := startRegion(t, func(d *federation.Document) {
		d.Constitution.Rules = withRule(t, "ask: {label: model-pool}").Rules
	})
	h := newHome(t, n.URL)
	_, err := h.Refresh(t.Context())
	check.NoError(t, err)
	_, d := h.Meter.Before(t.Context(), promptTo(models.Pool, "one"))
	w, err := h.Approvals().PendingCall(callIDOf(d.Approval))
	check.NoError(t, err)
	approve(t, n, h, w, false)
	for _, prompt := range []string{"one", "two"} {
		check.NoError(t, h.Meter.After(t.Context(), mustAllowModelCall(t, h, promptTo(models.Pool, prompt)), okResponse()))
	}

	if ticket, d := h.Meter.Before(t.Context(), promptTo(models.Pool, leakedToken)); ticket != nil || d.Rule != "secret-leaves" {
		t.Errorf("a secret for the approved model: %+v, want a denial", d)
	}

	check.NoError(t, h.Configure(func(c *settings.Config) { c.Mode = settings.Observe }))
	check.NoError(t, h.Meter.After(t.Context(), mustAllowModelCall(t, h, promptTo(models.Pool, leakedToken)), okResponse()))
	flush(t, h)
	proofs := readLedger(t, n)
	got := strings.Fields(summarize(responsesIn(proofs)))
	slices.Sort(got)
	if !slices.Equal(got, []string{"suspended", "terminated=done", "terminated=done"}) {
		t.Errorf("the answers are recorded as %v in %s", got, summarize(proofs))
	}
	wantSameAsLog(t, h, proofs, 6, "")
}

// TestModelCall_AttachmentsFollowRecordSetting checks which texts the region keeps beside the proofs.
func TestModelCall_AttachmentsFollowRecordSetting(t *testing.T) {
	check.E2E(t)

	n := startRegion(t)
	h := newHome(t, n.URL)
	c, err := client.New(client.Config{URLs: []string{n.URL}})
	check.NoError(t, err)
	defer c.Close()

	longest := strings.Repeat(`"`, attachment.TextBytesMax)
	var seen int64
	//nolint:dupword // one value for each text
	for _, test := range []struct {
		record, prompt, receipt string
		want                    string // what the texts have of the prompt, the answer and the receipt
	}{
		{settings.RecordDigest, "France", "", "false false false"},
		{settings.RecordDigest, "France", longest, "false false true"},
		{settings.RecordDigest, "France", longest + "x", "false false false"},
		{settings.RecordDigest, "France", strings.Repeat("\x01", attachment.TextBytesMax), "false false false"},
		{settings.RecordFull, "France", longest, "true true true"},
		{settings.RecordFull, "France " + leakedToken, "", "false true false"},
		{settings.RecordFull, "France" + strings.Repeat(" ", policy.RecordedBytesMax), "", "false true false"},
	} {
		a := okResponse()
		a.Receipt = []byte(test.receipt)
		check.NoError(t, h.Configure(func(c *settings.Config) { c.Record = test.record }))
		check.NoError(t, h.Meter.After(t.Context(), mustAllowModelCall(t, h, promptTo(models.Edge, test.prompt)), a))
		flush(t, h)
		var proofs []recordedProof
		proofs, seen = readLedgerFrom(t, n, seen)
		kept := ""
		for _, p := range proofs {
			attachments, _ := c.Attachments(t.Context(), p.digest, "") // a proof may have none
			for _, text := range attachments {
				kept += text.Text
			}
		}

		got := fmt.Sprint(strings.Contains(kept, "France"), strings.Contains(kept, "Paris"), strings.Contains(kept, longest))
		if inLedger := fmt.Sprint(proofs); got != test.want || !strings.HasSuffix(summarize(proofs), "computing=done") || strings.Contains(inLedger, "France") || strings.Contains(inLedger, "Paris") {
			t.Errorf("%s of %.20q with a receipt of %d bytes: %s with the texts %s, want %s",
				test.record, test.prompt, len(test.receipt), summarize(proofs), got, test.want)
		}
	}
}

// BenchmarkBeforeModel measures the governor's part of the time to the first token, for a request of 50 KB.
func BenchmarkBeforeModel(b *testing.B) {
	source, err := os.ReadFile("before.go")
	check.NoError(b, err)
	for _, tier := range []string{models.Edge, models.Pool} {
		b.Run(tier, func(b *testing.B) {
			h, m := newOfflineHome(b), promptTo(tier, strings.Repeat(string(source), 5)[:50_000])
			for b.Loop() {
				ticket := mustAllowModelCall(b, h, m)
				b.StopTimer()
				updateStore(b, h, func(tx *store.Tx) { tx.DeletePending(record.ModelKey, ticket.ID) })
				b.StartTimer()
			}
		})
	}
}

func tokensADay(n int64) budget.Limits { return budget.Limits{Day: budget.Amount{Tokens: n}} }

// setLimits gives a home the default rules with limits, as if they came from its region. Its records then wait in the
// outbox.
func setLimits(t *testing.T, h *Home, limits budget.Limits) *Home {
	t.Helper()
	p := settings.DefaultPolicy()
	p.Region, p.Budget.Limits = "eu", limits
	check.NoError(t, homefile.WriteJSON(h.Path(settings.FilePolicy), p, false))

	sums := map[string]string{"region": p.Region, "day": store.DayOf(store.FormatTime(time.Now()))}
	check.NoError(t, homefile.WriteJSON(h.Path("spending.json"), sums, false))
	h.Outbox().Served.Store(true)
	return h
}

func boundedModelRequest(session string, input, output int64) *modelcall.Request {
	return &modelcall.Request{
		Agent:     "writer",
		Session:   session,
		API:       "chat",
		Model:     "m",
		Backend:   "b",
		Tier:      models.Local,
		Body:      []byte(`{}`),
		InputMax:  input,
		OutputMax: output,
	}
}

func mustReserve(t *testing.T, h *Home, m *modelcall.Request) *modelcall.Ticket {
	t.Helper()
	ticket, d := h.Meter.Before(t.Context(), m)
	if ticket == nil {
		t.Fatalf("a request for %d + %d tokens is refused: %s", m.InputMax, m.OutputMax, d.Message())
	}
	return ticket
}

func useTokens(t *testing.T, h *Home, session string, n int64) {
	t.Helper()
	check.NoError(t, h.Meter.After(t.Context(), mustReserve(t, h, boundedModelRequest(session, 0, 1)), modelcall.Response{OutputTokens: n}))
}

func wantOverLimit(t *testing.T, h *Home, m *modelcall.Request, says ...string) {
	t.Helper()
	ticket, d := h.Meter.Before(t.Context(), m)
	if ticket != nil || d.Verdict != effect.Deny || d.Record == "" || slices.ContainsFunc(says, func(s string) bool { return !strings.Contains(d.Message(), s) }) {
		t.Fatalf("a request for %d + %d tokens gets %+v, want a recorded refusal that says %q",
			m.InputMax, m.OutputMax, d, says)
	}
}

func TestSignature_IsRequiredToRaiseLimit(t *testing.T) {
	h, key := newSignedHome(t, settings.Enforce)
	sign := func() {
		p, err := h.Policy()
		check.NoError(t, err, h.Sign(key, p))
	}
	setLimits(t, h, tokensADay(100))
	wantOverLimit(t, h, boundedModelRequest("s", 100, 1), "is 100") // a new limit needs none
	sign()
	for _, lifted := range []budget.Limits{{}, tokensADay(101)} {
		setLimits(t, h, lifted)
		wantOverLimit(t, h, boundedModelRequest("s", 100, 1), "is 100")
		if got := unsignedSettings(t, h); !slices.Equal(got, []string{settings.SettingRules}) {
			t.Errorf("with the limits %+v, the unsigned settings are %v", lifted, got)
		}
	}

	sign()
	mustReserve(t, h, boundedModelRequest("s", 100, 1))
}

func TestModelCall_RecordsDenialByLimit(t *testing.T) {
	check.E2E(t)

	n := startRegion(t, func(d *federation.Document) { d.Constitution.Budget.Limits = tokensADay(1000) })
	h := newHome(t, n.URL)
	_, err := h.Refresh(t.Context())
	check.NoError(t, err)
	useTokens(t, h, "s", 100)
	wantOverLimit(t, h, boundedModelRequest("s", 1000, 1))
	flush(t, h)

	if got, want := summarize(readLedger(t, n)), "computing=done suspended"; got != want {
		t.Fatalf("the ledger has %q, want %q", got, want)
	}

	refusal, proof := logLines(t, h)[1], readLedger(t, n)[1]
	data, err := pci.Parse(homefile.Marshal(proof.data), pci.Limits{})
	if differs := record.New(h.Home).Compare(refusal, record.LoggedIn(data)); err != nil || differs != "" || refusal.Rule != "tokens_per_day" {
		t.Errorf("the refusal %+v differs from its proof in %q: %v", refusal, differs, err)
	}
}
