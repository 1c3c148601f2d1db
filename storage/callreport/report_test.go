package callreport_test

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/fsm/store/storetest"
	"github.com/bizra/bizra/guard/leaderanalysis"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/audit"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/storage/callreport"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testregion"
)

// reportRig is a region with one agent, and the source of its attachments, which a test can make dishonest.
type reportRig struct {
	audit.Source // a report reads only attachments

	t           *testing.T
	region      *testregion.Region
	agent       *fsmtest.Sender
	attachments []wire.EntryAttachment
	forge       func(*outcome.Analysis) // changes the leader's analysis; may be nil
}

func newReportRig(t *testing.T) *reportRig {
	region := testregion.New(t, fsmtest.New(1, 1, fsmtest.Lenient), "a")
	return &reportRig{t: t, region: region, agent: region.Enroll("bot", "shop")}
}

// EntryAttachments serves one attachment on each page.
func (s *reportRig) EntryAttachments(_ context.Context, from int64, _ string) (*wire.EntryAttachments, error) {
	for i, listed := range s.attachments {
		if listed.Index >= from {
			return &wire.EntryAttachments{Attachments: s.attachments[i : i+1], Next: new(listed.Index + 1)}, nil
		}
	}
	return &wire.EntryAttachments{}, nil
}

// recordCall records a call in a session of its own, with its input as an attachment. more has further fields of its
// data.
func (s *reportRig) recordCall(session, order string, more map[string]any) {
	s.t.Helper()
	text := attachment.Attachment{Text: fmt.Sprintf(`{"order":%q}`, order)}
	data := map[string]any{"region": "a", "session": session, "tool": "ship", "input": check.Must(text.Digest()).Fields()}
	for name, value := range more {
		data[name] = value
	}

	proof := s.agent.Sign(action.SessionTransition, data, fmt.Sprintf("%x", s.region.Document().Digest()))
	analysis := leaderanalysis.New(s.region.Machine.Policy()).Analyze(proof.Payload.Data, []attachment.Attachment{text}, 0)
	if s.forge != nil {
		s.forge(analysis)
	}
	receipt := s.region.Apply(fsm.EncodeProofs(s.region.Now, [][]byte{proof.Canonical()}, analysis)).Receipts[0]
	if !receipt.HasEntry {
		s.t.Fatalf("the call has no entry: %s", receipt.Message())
	}

	s.attachments = append(s.attachments, wire.EntryAttachment{
		Index: receipt.Index, Salt: hex.EncodeToString(text.Salt[:]), Text: text.Text,
	})
}

func (s *reportRig) eraseSession(session string) int64 {
	s.region.Now += 10 * time.Minute.Milliseconds() // a new sender repeats its nonces
	operator := s.region.Fed.Operator("a", s.region.Now)
	data := map[string]any{"region": "a", "session": session}
	return s.region.Accept(operator.Sign(action.AttachmentErase, data, "")).Index
}

func (s *reportRig) config(query wire.CallQuery) callreport.Config {
	return callreport.Config{
		Ledger: s.region.Machine, Source: s, Dir: s.t.TempDir(),
		Query: query, Progress: func(int64, int64) {},
	}
}

func (s *reportRig) list(cfg callreport.Config) (calls []wire.Call, _ *callreport.Coverage) {
	s.t.Helper()
	coverage, err := callreport.List(s.t.Context(), cfg, func(call *wire.Call) error {
		calls = append(calls, *call)
		return nil
	})
	check.NoError(s.t, err)
	return calls, coverage
}

func wantStatement(t *testing.T, coverage *callreport.Coverage, parts ...string) {
	t.Helper()
	statement := strings.Join(coverage.Statement(), "\n")
	for _, part := range parts {
		if !strings.Contains(statement, part) {
			t.Errorf("the statement lacks %q:\n%s", part, statement)
		}
	}
}

func TestReport_ListsEveryCallWithFullArguments(t *testing.T) {
	const count = wire.PageItemsMax + 1
	s := newReportRig(t)
	orders := []string{strings.Repeat("long ", 2000)}
	for len(orders) < count {
		orders = append(orders, fmt.Sprint("A-", len(orders)))
	}
	for i, order := range orders {
		s.recordCall(fmt.Sprint("s", i), order, nil)
	}

	calls, coverage := s.list(s.config(wire.CallQuery{Tool: "ship"}))
	hasOrder := func(call wire.Call, order string) bool { return call.Arguments == fmt.Sprintf(`{"order":%q}`, order) }
	if !slices.EqualFunc(calls, orders, hasOrder) {
		t.Errorf("got %d calls, want %d in order, each with its arguments", len(calls), count)
	}
	wantStatement(t, coverage, fmt.Sprintf("%d calls match: the list is complete for entries 0 to %d, recorded from 2026-03-02",
		count, s.region.Machine.Size()-1), "gaps: none", "erasures: none")

	errFull := errors.New("the disk is full")
	coverage, err := callreport.List(t.Context(), s.config(wire.CallQuery{}), func(*wire.Call) error { return errFull })
	if !errors.Is(err, errFull) || coverage != nil {
		t.Errorf("a list that could not be written gives %+v, %v; want only the error", coverage, err)
	}
}

func TestReport_SelectsByEntryTime(t *testing.T) {
	s := newReportRig(t)
	now := time.UnixMilli(s.region.Now)
	for _, claim := range []time.Time{now.Add(-48 * time.Hour), now.Add(90 * time.Second)} {
		s.recordCall(fmt.Sprint("s", claim.Unix()), "A-1", map[string]any{"meta": map[string]any{"at": claim.Format(time.RFC3339)}})
	}

	_, coverage := s.list(s.config(wire.CallQuery{Since: now.Add(-time.Minute), Until: now.Add(time.Minute)}))
	wantStatement(t, coverage, "2 calls match: the list is complete",
		"entries: 4 = 2 with a call + 2 without; calls: 2 = 2 listed + 0 excluded + 0 unsearchable")
}

func TestReport_StatesFiltersAndPartialMatches(t *testing.T) {
	s := newReportRig(t)
	for i, order := range []string{"cus_7", "cus_70", "/orders/cus_7/all", "cus_8"} {
		s.recordCall(fmt.Sprint("s", i), order, nil)
	}

	query := wire.CallQuery{Text: "cus_7", Since: time.Date(2020, 3, 1, 0, 0, 0, 0, time.FixedZone("", 3600))}
	_, coverage := s.list(s.config(query))
	check.Equal(t, coverage.Complete, false)
	wantStatement(t, coverage, "1 listed + 1 excluded + 0 unsearchable + 2 partial", "NOT LISTED: 2 calls",
		`filters: text "cus_7", from 2020-03-01 00:00:00 +01:00 (2020-02-29 23:00:00 UTC) up to the last entry`)

	query.Partial = true
	_, coverage = s.list(s.config(query))
	wantStatement(t, coverage, "3 calls match: the list is complete")
}

func TestReport_RejectsUnknownNames(t *testing.T) {
	s := newReportRig(t)
	s.region.Enroll("idle", "shop")
	s.recordCall("s", "A-1", nil)

	for want, query := range map[string]wire.CallQuery{
		`did you mean "ship"?`:   {Tool: "shp"},
		`no agent named "ghost"`: {Agent: "ghost"},
		`no rule named "ghost"`:  {Rule: "ghost"},

		`did you mean "shop"?`:                     {Person: "shp"},
		`no approver named "faye"`:                 {By: "faye"},
		`no effect named "payment"`:                {Effect: "send payment"},
		`no session or conversation named "ghost"`: {Session: "ghost"},
	} {
		_, err := callreport.List(t.Context(), s.config(query), func(*wire.Call) error { return nil })
		if _, isUnknown := errors.AsType[*callreport.UnknownNameError](err); !isUnknown || !strings.Contains(err.Error(), want) {
			t.Errorf("%+v gives %v, want an error with %q", query, err, want)
		}
	}
}

func TestReport_RejectsWorkstationAsAgent(t *testing.T) {
	s := newReportRig(t)
	s.agent = s.region.Enroll("bob.codex", "shop")
	s.recordCall("s", "A-1", nil)

	s.region.Now += 10 * time.Minute.Milliseconds() // a new sender repeats its nonces
	invite := grant.Invite{Name: "bob", Role: grant.Workstation, Owner: "shop", Key: fsmtest.Key("line").Public()}
	operator := s.region.Fed.Operator("a", s.region.Now)
	s.region.Accept(operator.Sign(action.AccessInvite, invite.Data(s.region.Document(), "a"), ""))

	_, err := callreport.List(t.Context(), s.config(wire.CallQuery{Agent: "bob"}), func(*wire.Call) error { return nil })
	if err == nil || !strings.Contains(err.Error(), `such as "bob.codex"`) {
		t.Errorf("got %v, want an error that names an agent of the workstation", err)
	}
}

func TestReport_AcceptsIdleAgentWhoseIDIsPrefixOfAnother(t *testing.T) {
	s := newReportRig(t)
	s.region.Enroll("billing", "shop")
	s.agent = s.region.Enroll("billing.eu", "shop")
	s.recordCall("s", "A-1", nil)

	_, coverage := s.list(s.config(wire.CallQuery{Agent: "billing"}))
	wantStatement(t, coverage, "0 calls match: the list is complete")
}

func TestReport_AcceptsKnownNamesWithoutCalls(t *testing.T) {
	s := newReportRig(t)
	s.region.Enroll("idle", "bank")

	for _, query := range []wire.CallQuery{
		{Agent: "idle"},
		{Person: "bank"},
		{By: "bank"},
		{By: "idle"},
		{By: "prompt"},
		{Effect: "Delete all data remote"},
		{Effect: "model-pool"},
	} {
		_, coverage := s.list(s.config(query))
		wantStatement(t, coverage, "0 calls match: the list is complete")
	}
}

func TestReport_AcceptsConversationThatCannotBeRuledOut(t *testing.T) {
	s := newReportRig(t)
	conversation := attachment.Attachment{Text: `{"name":"ticket-7"}`}
	meta := map[string]any{"conversation": check.Must(conversation.Digest()).Fields()}
	s.recordCall("s", "A-1", map[string]any{"meta": meta})

	_, coverage := s.list(s.config(wire.CallQuery{Session: "ticket-7"}))
	wantStatement(t, coverage, "MAY BE INCOMPLETE")

	s.attachments = []wire.EntryAttachment{{
		Index: s.attachments[0].Index, Salt: hex.EncodeToString(conversation.Salt[:]), Text: conversation.Text,
	}}
	_, coverage = s.list(s.config(wire.CallQuery{Session: "ticket-7"}))
	wantStatement(t, coverage, "1 call matches")
}

func TestReport_IgnoresClaimedEffects(t *testing.T) {
	s := newReportRig(t)
	reads := []any{map[string]any{"does": "read", "what": "files", "where": "project"}}
	s.region.Call(s.agent, "refund", "input", map[string]any{"digest": "ab", "ref": "cd"}, "effects", reads)

	s.recordCall("disclosed", "A-1", map[string]any{"effects": reads})

	_, coverage := s.list(s.config(wire.CallQuery{Effect: "money"}))
	wantStatement(t, coverage, "MAY BE INCOMPLETE", "2 with effects that only their sender reported")
}

func TestReport_KeepsCallWhoseAnalysisGaveUp(t *testing.T) {
	s := newReportRig(t)
	s.recordCall("hidden", strings.Repeat("$(", 3000), map[string]any{"tool": "refund"})

	listed, coverage := s.list(s.config(wire.CallQuery{Effect: "money"}))
	if len(listed) == 0 && coverage.Complete {
		t.Errorf("the report omits the call, and says: %q", coverage.Statement())
	}
}

func TestReport_ShowsClaimedConditions(t *testing.T) {
	s := newReportRig(t)
	s.recordCall("plain", "A-1", nil)
	s.recordCall("claimed", "A-2", map[string]any{"cleared": []any{"own-data#01234567"}})

	listed, coverage := s.list(s.config(wire.CallQuery{}))
	wantStatement(t, coverage, "only the agent claims is false: 1 call")
	if got := listed[1]; len(got.Cleared) != 0 || len(got.ClaimedCleared) != 1 {
		t.Errorf("the call has cleared %v and claims %v, want only a claim", got.Cleared, got.ClaimedCleared)
	}
}

func TestReport_KeepsUnparsableInput(t *testing.T) {
	s := newReportRig(t)
	text := attachment.Attachment{Text: `{"x":1,"x":1,"to":"\u006dallory"}`}
	data := map[string]any{"region": "a", "session": "s", "to": "suspended", "tool": "pay", "input": check.Must(text.Digest()).Fields()}
	receipt := s.region.Accept(s.agent.Sign(action.SessionTransition, data, fmt.Sprintf("%x", s.region.Document().Digest())))
	s.attachments = []wire.EntryAttachment{{Index: receipt.Index, Salt: hex.EncodeToString(text.Salt[:]), Text: text.Text}}

	_, coverage := s.list(s.config(wire.CallQuery{Text: "alice"}))
	wantStatement(t, coverage, "MAY BE INCOMPLETE", "1 whose input is not strictly valid JSON")
}

func TestReport_AttributesCallToSender(t *testing.T) {
	s := newReportRig(t)
	s.region.Enroll("victim", "shop")
	s.agent = s.region.Enroll("claude", "shop")
	s.recordCall("s", "A-1", map[string]any{"meta": map[string]any{"cli": "victim"}})

	// The command line turns --agent claude into claude-code.
	for agent, want := range map[string]int{"claude": 1, "claude-code": 1, "victim": 0} {
		if calls, _ := s.list(s.config(wire.CallQuery{Tool: "ship", Agent: agent})); len(calls) != want {
			t.Errorf("the agent %s has %d calls, want %d", agent, len(calls), want)
		}
	}
}

func TestReport_DistinguishesErasedFromWithheldArguments(t *testing.T) {
	s := newReportRig(t)
	for _, name := range []string{"kept", "erased", "withheld", "forged"} {
		s.recordCall(name, name, nil)
	}
	erasure := s.eraseSession("erased") // the source still has that attachment
	s.attachments[3].Text = `{"order":"kept"}`
	s.attachments = slices.Delete(s.attachments, 2, 3)

	calls, coverage := s.list(s.config(wire.CallQuery{Tool: "ship"}))
	var got []string
	for _, call := range calls {
		got = append(got, call.Arguments+call.ArgumentsState)
	}
	if want := []string{`{"order":"kept"}`, "erased", "unavailable", "unavailable"}; !slices.Equal(got, want) {
		t.Errorf("the calls have the arguments %q, want %q", got, want)
	}
	wantStatement(t, coverage, "4 calls match: the list is complete", fmt.Sprint("erasures: in entry ", erasure),
		"listed without arguments: 3 calls (1 erased; 2 NOT SUPPLIED")

	coverage.Uncertified = 1
	wantStatement(t, coverage, "no certified entry erased them", "an erasure is recognized only after it is certified")

	_, coverage = s.list(s.config(wire.CallQuery{Tool: "ship", Text: "kept"}))
	wantStatement(t, coverage, "1 call matches: the list MAY BE INCOMPLETE",
		"NOT SEARCHED: 3 calls (1 erased; 2 NOT SUPPLIED")

	// The other filters exclude those calls, so nothing is in doubt.
	_, coverage = s.list(s.config(wire.CallQuery{Session: "kept", Text: "kept"}))
	wantStatement(t, coverage, "1 call matches: the list is complete")
}

func TestReport_StatesGaps(t *testing.T) {
	s := newReportRig(t)
	record := func(machine, series string, numbers ...int) {
		for _, number := range numbers {
			serial := map[string]any{"machine": machine, "series": series, "number": number}
			s.recordCall(fmt.Sprint("s", s.region.Machine.Size()), "A", map[string]any{"serial": serial})
		}
	}
	record("reordered", "x", 2, 1, 3, 3)
	record("holes", "x", 2, 3, 7)
	record("restarted", "y", 1, 2)
	record("restarted", "x", 1)

	// No filter hides a gap.
	_, coverage := s.list(s.config(wire.CallQuery{Verdict: "held"}))
	wantStatement(t, coverage,
		"GAP: bot on machine holes: record 1 is missing",
		"GAP: bot on machine holes: records 4 to 6 are missing",
		"GAP: bot on machine restarted: numbering restarted, so records from 3 onward may be missing")
	if coverage.GapCount != 3 {
		t.Errorf("the gaps are %+v, want three", coverage.Gaps)
	}

	// The state keeps fewer machines than these.
	for i := range callreport.ListedMax - 2 {
		record(fmt.Sprint("m", i), "x", 2)
	}
	for range callreport.ListedMax + 1 {
		s.eraseSession("s")
	}
	_, coverage = s.list(s.config(wire.CallQuery{Verdict: "held"}))
	wantStatement(t, coverage, "GAP: and 1 more before these", ", and 1 more")
}

// The test region's clock is months behind the real one.
func TestReport_EvaluatesExpiryAtLogTime(t *testing.T) {
	s := newReportRig(t)
	money := []any{map[string]any{"does": "send", "what": "money", "where": "remote"}}
	request := check.Must((&attachment.Attachment{Text: "request"}).Digest()).Fields()
	s.recordCall("s", "A", map[string]any{"effects": money, "request": request})

	for _, want := range []outcome.RequestState{outcome.RequestPending, outcome.RequestExpired} {
		if calls, _ := s.list(s.config(wire.CallQuery{Tool: "ship"})); len(calls) != 1 || calls[0].RequestState != want {
			t.Errorf("got %+v, want one call that is %s", calls, want)
		}

		s.region.Now += 2 * fsmtest.DayMillis
		s.eraseSession("other")
	}
}

func TestReport_FailsAtEachFailedRead(t *testing.T) {
	s := newReportRig(t)
	s.recordCall("s1", "A-1", nil)
	cfg := s.config(wire.CallQuery{Agent: "bot"})
	want, _ := s.list(cfg)

	faults := new(storetest.Faults)
	clone := store.NewMemory()
	check.NoError(t, clone.Commit(storetest.Records(t, s.region.Store, nil, nil)))
	cfg.Ledger = check.Must(fsm.Open(faults.Wrap(clone), fsm.Config{Region: "a"}))

	var got []wire.Call
	check.NoError(t, faults.Retry(t, func() error {
		got = nil
		cfg.Dir = t.TempDir()
		_, err := callreport.List(t.Context(), cfg, func(call *wire.Call) error {
			got = append(got, *call)
			return nil
		})
		return err
	}))

	if faults.Count() == 0 || len(want) != 1 || !reflect.DeepEqual(got, want) {
		t.Errorf("after %d faults, got %+v, want %+v", faults.Count(), got, want)
	}
}
