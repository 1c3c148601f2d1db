package fsm_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/federation"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/pci"
)

func (r *rig) inviteData(token string) map[string]any {
	return map[string]any{
		"region": "a",
		"token":  hexKey(token),
		"digest": fmt.Sprintf("%x", r.fed.Document.Digest()),
		"until":  start + 1000,
	}
}

// join returns the proof with which a node uses a token now.
func (r *rig) join(token, node string, change ...func(*pci.Draft)) *pci.Envelope {
	r.t.Helper()
	d, err := fsm.JoinDraft(r.fed.Document, "a", fsmtest.Key(token).Public(), fsmtest.Key(node))
	if err != nil {
		r.t.Fatal(err)
	}

	d.Timestamp = time.UnixMilli(r.now)
	for _, c := range change {
		c(&d)
	}

	env, err := pci.Sign(d, fsmtest.Key(token))
	if err != nil {
		r.t.Fatal(err)
	}
	return env
}

func wantNoEntry(t *testing.T, rec fsm.Receipt, says string) {
	t.Helper()
	if rec.Accepted() || rec.HasEntry || !strings.Contains(rec.Reason, says) {
		t.Errorf("receipt %+v, want a refusal without an entry that says %q", rec, says)
	}
}

func TestATokenIsUsedOnce(t *testing.T) {
	r := newRig(t, fsmtest.New(2, 3))
	op := r.operator()
	op.do(pci.Success, "member.invite", r.inviteData("token"))
	first := r.join("token", "first")
	both := r.submit(first, r.join("token", "second"))
	if !both[0].Accepted() || !both[0].HasEntry {
		t.Fatalf("the first node: %+v", both[0])
	}
	wantNoEntry(t, both[1], "used this token already")
	if again := r.want(pci.Success, first); !again.Repeated {
		t.Errorf("the same proof again: %+v", again)
	}
	wantReason(t, op.do(pci.RejectInvariantFailed, "member.invite", r.inviteData("token")), "token-exists")
	wantNoEntry(t, r.submit(r.join("token", "second"))[0], "used this token already")

	r.checked()
	v := r.view()
	token, err := v.Token(fsmtest.Key("token").Public())
	if err != nil || token.Node != fsmtest.Key("first").Public() || token.Operator != op.Key.Public() || token.UntilMillis != start+1000 {
		t.Errorf("the record of the token: %+v, %v", token, err)
	}
	if voters, err := v.Voters(); err != nil || len(voters) != 3 {
		t.Errorf("the voters after a join: %+v, %v", voters, err)
	}
}

func TestATokenExpiresByLogTime(t *testing.T) {
	r := newRig(t, fsmtest.New(1, 1))
	op := r.operator()
	made := r.submit(op.Sign("member.invite", r.inviteData("early"), ""), op.Sign("member.invite", r.inviteData("late"), ""))[0].TimeMillis
	at := func(millis int64, token string) fsm.Receipt {
		r.now = millis
		return r.submit(r.join(token, "node"))[0]
	}
	if rec := at(made+fsm.TokenValidMillis-1, "early"); !rec.Accepted() {
		t.Errorf("in the last millisecond: %+v", rec)
	}

	wantNoEntry(t, at(made+fsm.TokenValidMillis, "late"), "expired")
	r.now += 1000
	r.registered("moves-log-time")
	wantNoEntry(t, at(made+1000, "late"), "expired") // the leader's clock was set back
}

func TestJoinsThatAreRefused(t *testing.T) {
	r := newRig(t, fsmtest.New(1, 3, fsmtest.Open))
	op := r.operator()
	op.do(pci.Success, "member.invite", r.inviteData("token"))
	with := func(name, value string) func(*pci.Draft) {
		return func(d *pci.Draft) {
			data := map[string]any{}
			for _, m := range d.Data.Fields() {
				data[m.Name] = m.Value
			}
			data[name] = value
			d.Data, _ = pci.FromGo(data)
		}
	}

	for says, proof := range map[string]*pci.Envelope{
		"does not know this token":     r.join("other", "node"), // open registration does not help
		"does not know this":           r.join("a-operator", "node"),
		"not the signature of":         r.join("token", "node", with("node", hexKey("somebody else"))),
		"was sent to region":           r.join("token", "node", with("region", "b")),
		"agent_id of this token must ": r.join("token", "node", func(d *pci.Draft) { d.AgentID = "alice" }),
	} {
		wantNoEntry(t, r.submit(proof)[0], says)
	}

	holder := r.fed.Agent("holder", r.now)
	holder.Key = fsmtest.Key("token")
	for action, data := range map[string]map[string]any{
		"member.invite": r.inviteData("second"),
		"region.voter":  {"region": "a", "op": "add", "node": hexKey("node"), "name": "n"},
	} {
		r.want(pci.RejectRoleViolation, holder.Sign(action, data, ""))
	}

	r.want(pci.RejectIhsanBelowMin, r.join("token", "node", func(d *pci.Draft) { d.IhsanScore = 0.1 })) // an entry of a sender without conduct
	r.want(pci.Success, r.join("token", "node"))                                                        // no refusal has used it up
	r.checked()
}

func TestATokenIsForOneFederation(t *testing.T) {
	r := newRig(t, fsmtest.New(1, 1))
	twin := newRig(t, fsmtest.New(1, 1, func(d *federation.Document) { d.Name = "twin" })) // with the same keys and rules
	invite := r.operator().Sign("member.invite", r.inviteData("token"), "")
	r.want(pci.Success, invite)
	wantReason(t, twin.want(pci.RejectInvariantFailed, invite), "document-differs")
	wantNoEntry(t, twin.submit(twin.join("token", "node"))[0], "does not know this token")
}

func TestATokenEndsWithItsOperator(t *testing.T) {
	r := newRig(t, fsmtest.New(1, 1))
	r.operator().do(pci.Success, "member.invite", r.inviteData("token"))
	next := r.fed.Next(func(d *federation.Document) {
		d.Regions[0].Operators = []federation.Key{fsmtest.Key("successor").Public()}
	})
	if rec := r.adopt(next); !rec.Accepted() {
		t.Fatalf("adopt: %+v", rec)
	}
	wantNoEntry(t, r.submit(r.join("token", "node"))[0], "no longer belongs to an operator")
}
