package api_test

import (
	"compress/gzip"
	"context"
	"encoding/hex"
	"fmt"
	"html"
	"io"
	"log/slog"
	"maps"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	collector "go.opentelemetry.io/proto/slim/otlp/collector/logs/v1"
	"google.golang.org/protobuf/proto"
	"pgregory.net/rapid"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/leaderanalysis"
	"github.com/bizra/bizra/node/api"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/audit"
	"github.com/bizra/bizra/sdk/go/verify"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/sdk/wire/describe"
	"github.com/bizra/bizra/storage/callindex"
	"github.com/bizra/bizra/storage/callreport"
	"github.com/bizra/bizra/storage/otlp"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testregion"
)

// disguisedCall is a refund whose verdict the test knows without asking the region.
type disguisedCall struct {
	index   int64
	verdict outcome.Verdict
	order   string
	rule    string // "" if none of the rules about refunds applies
}

// String returns the line that every reader must show for the call.
func (c disguisedCall) String() string {
	return fmt.Sprintf("%d %s eve refund amount=9000 order=%s", c.index, c.verdict, c.order)
}

// disguises has values for each field of data.meta, with which a sender could try to hide a call or to relabel it.
func disguises(now time.Time) map[string][]any {
	times := []any{now.Add(-48 * time.Hour).Format(time.RFC3339), now.Add(time.Hour).Format(time.RFC3339), "never"}
	digest := strings.Repeat("5a", 32)
	return map[string][]any{
		"description":  {"Read the changelog"},
		"at":           times,
		"cli":          {"victim", "claude-code"},
		"person":       {"victim"},
		"host":         {"victim"},
		"cli_session":  {"victim"},
		"log":          {object{"id": "same", "digest": digest}},
		"evaluated_by": {digest},
		"awaits":       {digest},
		"stand_in":     {true},
		"verdict":      {"allowed", "denied", "withheld", "not enforced", 7},
		"mode":         {"audit"},
		"rule":         {"home"},
		"fault":        {"panic"},
		"approval":     {"prompt"},
		"result":       {"done", "refused", "blocked", "unknown"},
		"event":        {"SessionEnd"},
		"record":       {"digest"},
		"inference":    {object{"model": "small", "backend": "llama", "took_ms": 1}},
		"audit":        {object{"model": "small", "verdict": "exact"}},
		"declared":     {object{"does": "reads", "digest": digest}},
	}
}

// disguisedShop is a region whose agent eve disguises her refunds. It is also the source of their attachments.
type disguisedShop struct {
	audit.Source // a report reads only attachments
	*testregion.Region

	eve         *fsmtest.Sender
	calls       []disguisedCall
	attachments map[int64][]attachment.Attachment
}

func newDisguisedShop(t *testing.T) *disguisedShop {
	rules := fsmtest.Constitution(`version: 1
tools: {refund: {does: pays}}
rules:
- {name: decoy, ask: {what: files}}
- {name: never, deny: {tool: refund}, when: 'args.order.startsWith("never")'}
- {name: review, ask: {tool: refund}, when: 'args.order.startsWith("review")'}
`)
	region := testregion.New(t, fsmtest.New(1, 1, fsmtest.Lenient, fsmtest.Unlimited, func(d *federation.Document) {
		d.Constitution.Tools = rules.Tools
		d.Constitution.Rules = rules.Rules
	}), "a")
	region.Enroll("victim", "victim")
	return &disguisedShop{Region: region, attachments: map[int64][]attachment.Attachment{}}
}

// refund submits a call with random disguises, in a new session.
func (s *disguisedShop) refund(t *rapid.T) {
	meta := object{}
	all := disguises(time.UnixMilli(s.Now))
	for _, name := range slices.Sorted(maps.Keys(all)) {
		if rapid.IntRange(0, 2).Draw(t, "omits "+name) == 0 {
			meta[name] = rapid.SampledFrom(all[name]).Draw(t, name)
		}
	}

	data := object{"region": "a", "session": fmt.Sprint("s", len(s.calls)), "tool": "refund", "meta": meta}
	claims := func(*pci.Draft) {}
	call := disguisedCall{verdict: outcome.Allowed}
	kind := rapid.SampledFrom([]string{"usual", "review", "never", "unsure", "afterward"}).Draw(t, "kind")
	switch kind {
	case "review":
		call.verdict = outcome.Held
		call.rule = kind
	case "never":
		call.verdict = outcome.Denied
		call.rule = kind
	case "unsure":
		call.verdict = outcome.Denied
		claims = func(draft *pci.Draft) { draft.IhsanScore = 0.1 }
	case "afterward":
		call.verdict = outcome.Recorded
		data["to"] = "suspended"
	}

	// The first rule is about the effect of the decoy, which is also more severe than a payment.
	pays := effect.Effect{Does: effect.Send, What: effect.Money, Where: effect.Remote}
	decoy := effect.Effect{Does: effect.Delete, What: effect.Files, Where: effect.InHome, Whole: true, Lost: true}
	var signed []any
	for _, one := range rapid.SampledFrom([][]effect.Effect{nil, {pays}, {decoy}, {decoy, pays}}).Draw(t, "effects") {
		signed = append(signed, one.Fields())
		data["effects"] = signed
		if one == decoy && call.verdict == outcome.Allowed {
			call.verdict = outcome.Held
		}
	}

	call.order = fmt.Sprint(kind, len(s.calls))
	spelling := rapid.SampledFrom([]string{
		`{"amount":9000,"order":%q}`,
		`{ "\u006frder" : %q, "amount": 90000E-1 }`,
		`{"amount":9.` + strings.Repeat("0", 240) + `e3,"order":%q}`,
		`{"amount":9` + strings.Repeat("0", 500) + `e-497,"order":%q}`,
	}).Draw(t, "spelling")
	texts := []attachment.Attachment{{Text: fmt.Sprintf(spelling, call.order)}}
	data["input"] = check.Must(texts[0].Digest()).Fields()

	proof := s.eve.Sign(action.SessionTransition, data, fmt.Sprintf("%x", s.Document().Digest()), claims)
	analysis := leaderanalysis.New(s.Machine.Policy()).Analyze(proof.Payload.Data, texts, 0)
	receipt := s.Apply(fsm.EncodeProofs(s.Now, [][]byte{proof.Canonical()}, analysis)).Receipts[0]
	if receipt.Verdict != call.verdict {
		t.Fatalf("%v has the verdict %q, want %s: %s", data, receipt.Verdict, call.verdict, receipt.Message())
	}

	call.index = receipt.Index
	s.calls = append(s.calls, call)
	s.attachments[call.index] = texts
}

func (s *disguisedShop) EntryAttachments(_ context.Context, from int64, _ string) (*wire.EntryAttachments, error) {
	page := &wire.EntryAttachments{}
	for index := from; index < s.Machine.Size(); index++ {
		for _, text := range s.attachments[index] {
			attached := wire.EntryAttachment{Index: index, Salt: hex.EncodeToString(text.Salt[:]), Text: text.Text}
			page.Attachments = append(page.Attachments, attached)
		}
	}
	return page, nil
}

// listExpected returns the lines of the calls with a verdict, or of all calls, the oldest first.
func (s *disguisedShop) listExpected(verdict string) (lines []string) {
	for _, call := range s.calls {
		if verdict == "" || verdict == string(call.verdict) {
			lines = append(lines, call.String())
		}
	}
	return lines
}

func lineOf(call *wire.Call) string {
	return fmt.Sprintf("%s %s %s %s", call.ID, call.Verdict, describe.Agent(call), describe.Command(call, 0))
}

// TestAuditLog_SenderCannotHideOrRelabelCall compares every reader with what the test knows. The lake is another
// module, and has TestColumns_MetaCannotRelabelCall.
func TestAuditLog_SenderCannotHideOrRelabelCall(t *testing.T) {
	check.E2E(t)

	// One ledger has the calls of all rounds, so that they can also try to hide each other.
	shop := newDisguisedShop(t)
	shop.eve = shop.Enroll("eve", "mallory")
	rapid.Check(t, shop.refund)
	certify(shop.Region)

	index := newCallIndex(t, shop.Region)
	index.UseAttachments(callindex.Attachments{
		Of: func(entry int64) ([]attachment.Attachment, error) { return shop.attachments[entry], nil },
	})
	check.Must(index.Await(t.Context(), shop.Machine.Size()))
	server, _ := newServer(t, &fakeBackend{region: shop.Region}, api.Config{CallIndex: index, Open: true})

	expect := func(reader string, got, want []string) {
		t.Helper()
		if !slices.Equal(got, want) {
			t.Errorf("%s shows\n%s\nwant\n%s", reader, strings.Join(got, "\n"), strings.Join(want, "\n"))
		}
	}

	now := time.UnixMilli(shop.Now)
	for _, verdict := range append(outcome.Verdicts(), "") {
		query := wire.CallQuery{
			Verdict: verdict, Tool: "refund", Agent: "eve", Person: "mallory", Effect: "money", Text: "order",
			Since: now.Add(-time.Second), Until: now.Add(time.Second),
		}
		expect("the index", listIndex(t, index, query), shop.listExpected(verdict))
		expect("the audit", shop.listAudit(t, query), shop.listExpected(verdict))
	}
	for _, query := range []wire.CallQuery{{Agent: "victim"}, {Person: "victim"}, {Tool: effect.ModelTool}} {
		expect("the index", listIndex(t, index, query), nil)
	}

	for _, rule := range []string{"review", "never"} {
		var want []string
		for _, call := range shop.calls {
			if call.rule == rule {
				want = append(want, call.String())
			}
		}

		expect("the index", listIndex(t, index, wire.CallQuery{Rule: rule}), want)
		expect("the audit", shop.listAudit(t, wire.CallQuery{Rule: rule}), want)
	}
	for _, want := range shop.calls {
		shown := describe.MainEffect(check.Must(index.Get(t.Context(), fmt.Sprint(want.index))))
		if !strings.Contains(shown, "money") {
			t.Errorf("%v is listed with the effect %q, want the payment", want, shown)
		}
	}

	expect("the list of entries", listEntries(t, server), shop.listExpected(""))
	expect("the export", listExport(t, index, len(shop.calls)), shop.listExpected(""))
	for _, call := range shop.calls {
		expectPage(t, server, call)
		shop.expectBundle(t, call)
	}
}

func listIndex(t *testing.T, index *callindex.Index, query wire.CallQuery) (lines []string) {
	query.After = 1
	query.Limit = 10_000
	for _, call := range check.Must(index.List(t.Context(), query)).Calls {
		lines = append(lines, lineOf(&call))
	}
	return lines
}

func (s *disguisedShop) listAudit(t *testing.T, query wire.CallQuery) (lines []string) {
	cfg := callreport.Config{Ledger: s.Machine, Source: s, Dir: t.TempDir(), Query: query, Progress: func(int64, int64) {}}
	coverage := check.Must(callreport.List(t.Context(), cfg, func(call *wire.Call) error {
		lines = append(lines, lineOf(call))
		return nil
	}))
	if !coverage.Complete || coverage.Calls != int64(len(s.calls)) {
		t.Errorf("the audit has the coverage %+v, want all %d calls", coverage, len(s.calls))
	}
	return lines
}

func listEntries(t *testing.T, server *server) (lines []string) {
	for from := int64(1); from != 0; {
		page := mustGetJSON[wire.Entries](t, server, fmt.Sprint("/v1/entries?order=oldest&from=", from))
		for _, entry := range page.Entries {
			if entry.Call != nil {
				lines = append(lines, lineOf(entry.Call))
			}
		}
		from = page.Next
	}
	return lines
}

// listExport returns the bodies of the first records that an OTLP receiver gets, each after its call's ID.
func listExport(t *testing.T, index *callindex.Index, count int) (lines []string) {
	ctx, stop := context.WithTimeout(t.Context(), check.Patience)
	defer stop()

	var mu sync.Mutex
	receiver := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		var request collector.ExportLogsServiceRequest
		if err := proto.Unmarshal(check.Must(io.ReadAll(check.Must(gzip.NewReader(r.Body)))), &request); err != nil {
			t.Error(err)
		}

		mu.Lock()
		defer mu.Unlock()
		for _, record := range request.GetResourceLogs()[0].GetScopeLogs()[0].GetLogRecords() {
			for _, attribute := range record.GetAttributes() {
				if attribute.GetKey() == "bizra.call.id" {
					body := strings.Replace(record.GetBody().GetStringValue(), ":", "", 1)
					lines = append(lines, attribute.GetValue().GetStringValue()+" "+body)
				}
			}
		}
		if len(lines) >= count {
			stop()
		}
	}))
	defer receiver.Close()

	cfg := otlp.Config{Receiver: otlp.Receiver{URL: receiver.URL}, Log: slog.New(slog.DiscardHandler)}
	check.Must(otlp.New(ctx, index, cfg)).Run(ctx)

	mu.Lock()
	defer mu.Unlock()
	return lines
}

// expectPage checks the row of a call in the web UI.
func expectPage(t *testing.T, server *server, want disguisedCall) {
	page := doRequest(server, http.MethodGet, "/calls?text="+want.order+"+refund", "").Body.String()
	_, row, _ := strings.Cut(page, fmt.Sprintf(`id="row-%d"`, want.index))
	row, _, _ = strings.Cut(row, "</tr>")
	text := strings.ToLower(html.UnescapeString(regexp.MustCompile(`<[^>]*>`).ReplaceAllString(row, " ")))

	words := strings.Fields(text)
	for _, word := range []string{string(want.verdict), "eve", "refund", "order=" + want.order} {
		if !slices.Contains(words, word) || strings.Contains(text, "changelog") {
			t.Errorf("the web UI shows %q, want %v", words, want)
			return
		}
	}
}

func (s *disguisedShop) expectBundle(t *testing.T, want disguisedCall) {
	unsigned, _, err := s.View().LatestCertificate()
	check.NoError(t, err)
	bundle := check.Must(s.Bundle(unsigned, want.index, "").Marshal())

	verified := check.Must(check.Must(verify.NewTrust(s.Document().Canonical(), "")).Verify(bundle))
	if got := verified.Call; got == nil || got.Verdict != want.verdict || got.Tool != "refund" {
		t.Errorf("the bundle proves %+v, want %v", got, want)
	}
}

func TestAuditLog_AgentKeyReadsNoAttachment(t *testing.T) {
	shop := newDisguisedShop(t)
	eve := shop.Enroll("eve", "mallory")
	secret := attachment.Attachment{Text: `{"name":"` + marker + `","order":"` + marker + `"}`}
	digest := check.Must(secret.Digest()).Fields()
	meta := object{"description": digest, "conversation": digest, "key": digest, "output": digest}

	data := object{"region": "a", "session": "s", "tool": "ship", "input": digest, "reason": digest, "meta": meta}
	proof := eve.Sign(action.SessionTransition, data, fmt.Sprintf("%x", shop.Document().Digest()))
	analysis := leaderanalysis.New(shop.Machine.Policy()).Analyze(proof.Payload.Data, []attachment.Attachment{secret}, 0)
	receipt := shop.Apply(fsm.EncodeProofs(shop.Now, [][]byte{proof.Canonical()}, analysis)).Receipts[0]
	certify(shop.Region)

	cfg, _ := configWithTokens()
	cfg.CallIndex = newCallIndex(t, shop.Region)
	cfg.CallIndex.UseAttachments(callindex.Attachments{
		Of: func(int64) ([]attachment.Attachment, error) { return []attachment.Attachment{secret}, nil },
	})
	server, _ := newServer(t, &fakeBackend{region: shop.Region, attachmentText: secret.Text}, cfg)

	entry := fmt.Sprint(receipt.Index)
	if response := (visitor{token: readerToken}).send(server, http.MethodGet, "/v1/entries/"+entry, ""); !hasMarker(response) {
		t.Fatalf("a reader gets %d %s, want the attachments", response.Code, response.Body)
	}

	signer := visitor{peer: eve.Key}
	if response := signer.send(server, http.MethodGet, "/v1/entries/"+entry, ""); !strings.Contains(response.Body.String(), "ship") {
		t.Fatalf("the signer gets %d %s, want its call", response.Code, response.Body)
	}
	for _, target := range allRequestTargets(entry, "s", "eve", hexOf(receipt.Digest)) {
		if hasMarker(signer.send(server, http.MethodGet, target, "")) {
			t.Errorf("the signer reads an attachment at %s", target)
		}
	}
}
