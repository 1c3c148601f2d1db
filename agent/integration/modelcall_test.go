package integration_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/bizra/bizra/agent/gateway/modelcall"
	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/internal/governtest"
	"github.com/bizra/bizra/agent/models"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/test/kit/check"
)

// responsesIn returns the steps of a region that have data.spent.
func responsesIn(proofs []recordedProof) []recordedProof {
	return slices.DeleteFunc(slices.Clone(proofs), func(p recordedProof) bool { return p.data["spent"] == nil })
}

// TestModelCall_RecordsEveryOutcome records every kind of outcome in one session, beside a tool call.
func TestModelCall_RecordsEveryOutcome(t *testing.T) {
	check.E2E(t)

	n := startRegion(t)
	h := governtest.NewHome(t, n.URL)
	gone, cancel := context.WithCancel(t.Context())
	cancel()
	m, tool := governtest.PromptTo(models.Pool, "What is the capital of France?"), governtest.ShellCall(t, "t1", "ls")
	tool.Agent, tool.Session = m.Agent, m.Session
	check.NoError(t, h.Meter.After(t.Context(), governtest.MustAllowModelCall(t, h, m), okResponse()))
	governtest.WantVerdict(t, h, "a tool call", tool, effect.Allow)
	check.NoError(t, h.After(t.Context(), tool, govern.Result{}),
		h.Meter.After(t.Context(), governtest.MustAllowModelCall(t, h, m), modelcall.Response{Truncated: true}),
		h.Meter.After(t.Context(), governtest.MustAllowModelCall(t, h, m), modelcall.Response{Error: "status 401 for " + governtest.LeakedToken, InputTokens: -1}),
		h.Meter.After(gone, governtest.MustAllowModelCall(t, h, m), modelcall.Response{Interrupted: true, Estimated: true, OutputTokens: 1 << 62}))
	if ticket, d := h.Meter.Before(t.Context(), governtest.PromptTo(models.Pool, governtest.LeakedToken)); ticket != nil || !strings.Contains(d.Message(), "GitHub token") || strings.Contains(d.Message(), governtest.LeakedToken[4:]) {
		t.Errorf("a secret for the pool: %+v, want a denial that names its kind", d)
	}
	late := governtest.MustAllowModelCall(t, h, m)
	check.NoError(t, h.End(t.Context(), record.Session{Agent: m.Agent, ID: m.Session}), h.Meter.After(t.Context(), late, okResponse()))
	governtest.Flush(t, h)

	proofs := readLedger(t, n)
	//nolint:dupword // one word for each proof
	const want = "computing=done computing=done computing=done computing=failed computing=returned computing!"
	if got := summarize(proofs); !strings.HasPrefix(got, want) || !strings.HasSuffix(got, " terminated computing=done") {
		t.Fatalf("the ledger has %s", got)
	}
	responses := responsesIn(proofs)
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
		if !strings.Contains(dataOf(t, responses[0]), part) {
			t.Errorf("the answer's step lacks %s: %s", part, dataOf(t, responses[0]))
		}
	}
	checkDigest(t, h, proofs[0], string(m.Body))
	response := responses[0].meta("inference").(map[string]any)["response"]
	checkDigest(t, h, recordedProof{data: map[string]any{"input": response}}, string(okResponse().Body))
	checkBundles(t, n.Document, n.URL, responses[0])
	log := homefile.Encode(governtest.LogLines(t, h))
	for _, text := range []string{"France", "Paris", governtest.LeakedToken[4:]} {
		if strings.Contains(fmt.Sprint(string(log), proofs), text) {
			t.Errorf("the log or the ledger has the text %s", text)
		}
	}
	wantSameAsLog(t, h, proofs, 8, "")
	governtest.TamperWithStore(t, h, `UPDATE log SET line = replace(line, '"cost":15450', '"cost":1')
		WHERE position = (SELECT min(position) FROM log WHERE line LIKE '%"cost":15450%')`)
	wantSameAsLog(t, h, proofs, 7, "response")
}

// TestModelCall_HasOneResponseDespiteConcurrencyAndCrash checks that each request has exactly one response in the
// ledger.
func TestModelCall_HasOneResponseDespiteConcurrencyAndCrash(t *testing.T) {
	check.E2E(t)

	n := startRegion(t)
	h := governtest.NewHome(t, n.URL)
	var running sync.WaitGroup
	for range 20 {
		ticket := governtest.MustAllowModelCall(t, h, governtest.PromptTo(models.Edge, "hello"))
		running.Go(func() {
			if err := h.Meter.After(t.Context(), ticket, okResponse()); err != nil {
				t.Error(err)
			}
		})
	}

	governtest.MustAllowModelCall(t, h, governtest.PromptTo(models.Edge, "never answered"))
	running.Wait()
	h = governtest.Reopen(t, h)
	check.NoError(t, modelcall.Recover(t.Context(), h.Home), modelcall.Recover(t.Context(), h.Home))
	governtest.Flush(t, h)
	proofs := readLedger(t, n)
	if got, want := summarize(proofs), strings.Repeat("computing=done ", 20)+"computing=returned"; got != want {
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
		d.Constitution.Rules = governtest.WithRule(t, "ask: {label: model-pool}").Rules
	})
	h := governtest.NewHome(t, n.URL)
	_, err := h.Refresh(t.Context())
	check.NoError(t, err)
	_, d := h.Meter.Before(t.Context(), governtest.PromptTo(models.Pool, "one"))
	w, err := h.Approvals().PendingCall(governtest.CallIDOf(d.Approval))
	check.NoError(t, err)
	approve(t, n, h, w, false)
	for _, prompt := range []string{"one", "two"} {
		check.NoError(t, h.Meter.After(t.Context(), governtest.MustAllowModelCall(t, h, governtest.PromptTo(models.Pool, prompt)), okResponse()))
	}

	if ticket, d := h.Meter.Before(t.Context(), governtest.PromptTo(models.Pool, governtest.LeakedToken)); ticket != nil || d.Rule != "secret-leaves" {
		t.Errorf("a secret for the approved model: %+v, want a denial", d)
	}

	check.NoError(t, h.Configure(func(c *settings.Config) { c.Mode = settings.Observe }))
	check.NoError(t, h.Meter.After(t.Context(), governtest.MustAllowModelCall(t, h, governtest.PromptTo(models.Pool, governtest.LeakedToken)), okResponse()))
	governtest.Flush(t, h)
	proofs := readLedger(t, n)
	got := strings.Fields(summarize(responsesIn(proofs)))
	slices.Sort(got)
	if !slices.Equal(got, []string{"suspended", "terminated=done", "terminated=done"}) {
		t.Errorf("the answers are recorded as %v in %s", got, summarize(proofs))
	}
	wantSameAsLog(t, h, proofs, 6, "")
}

// TestModelCall_AttachmentsFollowRecordSetting checks which attachments the region stores.
func TestModelCall_AttachmentsFollowRecordSetting(t *testing.T) {
	check.E2E(t)

	n := startRegion(t)
	h := governtest.NewHome(t, n.URL)
	c, err := client.New(client.Config{URLs: []string{n.URL}})
	check.NoError(t, err)
	defer c.Close()

	longest := strings.Repeat(`"`, attachment.TextBytesMax)
	var seen int64
	//nolint:dupword // one value for each text
	for _, test := range []struct {
		record, prompt, receipt string
		want                    string // what the attachments have of the prompt, the response and the receipt
	}{
		{settings.RecordDigest, "France", "", "false false false"},
		{settings.RecordDigest, "France", longest, "false false true"},
		{settings.RecordDigest, "France", longest + "x", "false false false"},
		{settings.RecordDigest, "France", strings.Repeat("\x01", attachment.TextBytesMax), "false false false"},
		{settings.RecordFull, "France", longest, "true true true"},
		{settings.RecordFull, "France " + governtest.LeakedToken, "", "false true false"},
		{settings.RecordFull, "France" + strings.Repeat(" ", policy.RecordedBytesMax), "", "false true false"},
	} {
		a := okResponse()
		a.Receipt = []byte(test.receipt)
		check.NoError(t, h.Configure(func(c *settings.Config) { c.Record = test.record }))
		check.NoError(t, h.Meter.After(t.Context(), governtest.MustAllowModelCall(t, h, governtest.PromptTo(models.Edge, test.prompt)), a))
		governtest.Flush(t, h)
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
			t.Errorf("%s of %.20q with a receipt of %d bytes: %s with the attachments %s, want %s",
				test.record, test.prompt, len(test.receipt), summarize(proofs), got, test.want)
		}
	}
}

func useTokens(t *testing.T, h *governtest.Home, session string, n int64) {
	t.Helper()
	check.NoError(t, h.Meter.After(t.Context(), governtest.MustReserve(t, h, governtest.BoundedModelRequest(session, 0, 1)), modelcall.Response{OutputTokens: n}))
}

func TestModelCall_RecordsDenialByLimit(t *testing.T) {
	check.E2E(t)

	n := startRegion(t, func(d *federation.Document) { d.Constitution.Budget.Limits = governtest.TokensADay(1000) })
	h := governtest.NewHome(t, n.URL)
	_, err := h.Refresh(t.Context())
	check.NoError(t, err)
	useTokens(t, h, "s", 100)
	governtest.WantOverLimit(t, h, governtest.BoundedModelRequest("s", 1000, 1))
	governtest.Flush(t, h)

	if got, want := summarize(readLedger(t, n)), "computing=done suspended"; got != want {
		t.Fatalf("the ledger has %q, want %q", got, want)
	}

	refusal, proof := governtest.LogLines(t, h)[1], readLedger(t, n)[1]
	data, err := pci.Parse(homefile.Marshal(proof.data), pci.Limits{})
	if differs := record.New(h.Home).Compare(refusal, record.ReadLogFacts(data)); err != nil || differs != "" || refusal.Rule != "tokens_per_day" {
		t.Errorf("the refusal %+v differs from its proof in %q: %v", refusal, differs, err)
	}
}
