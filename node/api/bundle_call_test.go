package api_test

import (
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/node/api"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/test/kit/testregion"
)

// mailApproval is the id of the standing approval of [approvedMail].
var mailApproval = fmt.Sprintf("%064d", 1)

// approvedMail returns a region in which ada has approved all mails of bot.
func approvedMail(t *testing.T) *testregion.Region {
	t.Helper()
	rules := func(d *federation.Document) {
		d.Constitution = fsmtest.Constitution("version: 4\nrules: [{name: mail, ask: {tool: mail}}]")
	}
	r := testregion.New(t, fsmtest.New(4, 1, rules, fsmtest.OpenRegistration, fsmtest.Unlimited, fsmtest.ShortHistory), "a")
	r.Enroll("bot", "shop")

	anchorStatus := map[string]any{"region": "a", "agent_id": "bot", "call": mailApproval, "rule": "mail"}
	r.Accept(r.Enroll("ada", "shop", "support").Sign(action.ApprovalGrant, anchorStatus, ""))
	return r
}

// provenIn returns the approver and the result that a bundle proves.
func provenIn(t *testing.T, r *testregion.Region, body []byte) string {
	t.Helper()
	report := certificate.VerifyBundle(body, r.Document())
	if !report.Valid() {
		t.Fatalf("got %s, want a valid bundle: %v", body, report.Err())
	}
	return fmt.Sprintf("%s %s; %s", report.Approval.Kind, report.Approval.Approver, report.Call.Result)
}

func TestTheBundleOfACallHasItsApprovalAndItsResult(t *testing.T) {
	f := &fake{}
	inBubble(t, f, api.Config{Open: true}, func(t *testing.T, l *pipeListener, _ *api.Server) {
		r := approvedMail(t)
		bot := r.Fed.Agent("bot", r.Now)
		mailed := r.Call(bot, "mail", "approval", mailApproval)
		certify(r)
		f.change(func() { f.region = r })

		path := fmt.Sprintf("/v1/proofs/%d/bundle", mailed.Index)
		expect := func(target, want string) {
			t.Helper()
			if _, body, _ := localRoute(t, l, target); provenIn(t, r, body) != want {
				t.Errorf("%s proves %q, want %q", target, provenIn(t, r, body), want)
			}
		}
		expect(path, "standing ada; not reported")
		expect("/v1/sessions/"+mailed.Session+"/bundle", "standing ada; not reported")

		f.change(func() { f.started = true })
		expect(path, "standing ada; not included")

		// The certified state still has no result, but the node knows better.
		ending := fsmtest.Transition(mailed.Session, "terminated", "previous", "failed")
		f.change(func() {
			f.started = false
			r.Accept(bot.Sign(action.SessionTransition, ending, mailed.Head))
		})
		expect(path, "standing ada; not included")
		expect(path+"?wait=attested&timeout=1s", "standing ada; not included")

		time.AfterFunc(3*time.Second, func() { f.move(func() { certify(r) }) })
		expect(path+"?wait=attested", "standing ada; failed")
	})
}

func TestABundleLacksAnApprovalThatIsPruned(t *testing.T) {
	r := approvedMail(t)
	r.CertifiedDay(ledger.TileWidth)
	for range 6 {
		r.CertifiedDay(1)
	}
	mailed := r.Call(r.Fed.Agent("bot", r.Now), "mail", "approval", mailApproval)
	if err := r.Machine.Prune(t.Context(), certify(r).Size); err != nil {
		t.Fatal(err)
	}

	s, _ := newServer(t, &fake{region: r}, api.Config{Open: true})
	got := call(s, http.MethodGet, fmt.Sprintf("/v1/proofs/%d/bundle", mailed.Index), "")
	if proven := provenIn(t, r, got.Body.Bytes()); proven != "not included ; not reported" {
		t.Errorf("the bundle proves %q, want no approval and no reported result", proven)
	}
}

func TestAnAgentGetsNoResultThatAnotherSigned(t *testing.T) {
	r := approvedMail(t)
	bot, helper := r.Fed.Agent("bot", r.Now), r.Enroll("helper", "shop")
	opened := r.Accept(bot.Sign(action.SessionOpen, map[string]any{"region": "a", "session": "s", "agents": []any{"helper"}}, ""))
	step := func(by *fsmtest.Sender, after fsm.Receipt, to string, more ...any) fsm.Receipt {
		return r.Accept(by.Sign(action.SessionTransition, fsmtest.Transition("s", to, more...), after.Head))
	}
	mailed := step(bot, opened, "computing", "tool", "mail", "approval", mailApproval)
	step(helper, mailed, "terminated", "previous", "done")
	certify(r)

	s, _ := newServer(t, &fake{region: r}, api.Config{})
	got := visitor{peer: bot.Key}.ask(s, http.MethodGet, fmt.Sprintf("/v1/proofs/%d/bundle", mailed.Index), "")
	if proven := provenIn(t, r, got.Body.Bytes()); proven != "standing ada; not included" {
		t.Errorf("the bundle proves %q, want the approval, but not the step of the other agent", proven)
	}
}
