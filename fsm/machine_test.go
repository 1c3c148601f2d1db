package fsm_test

import (
	"errors"
	"fmt"
	"reflect"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/fsm/store/storetest"
	"github.com/bizra/bizra/pci"
)

const Start = int64(1_772_452_800_000) // 2026-03-02T12:00:00Z

// Rig is a bootstrapped machine with its own clock.
type Rig struct {
	T       testing.TB
	Fed     *fsmtest.Federation
	Store   store.Store
	Machine *fsm.Machine
	Index   uint64
	Now     int64
}

func New(t testing.TB, fed *fsmtest.Federation) *Rig {
	t.Helper()
	r := &Rig{T: t, Fed: fed, Store: store.NewMemory(), Now: Start}
	r.OpenMachine()
	r.Apply(fsm.EncodeGenesis(r.Now, fed.Document.Canonical()))
	return r
}

func (r *Rig) OpenMachine() {
	r.T.Helper()
	m, err := fsm.Open(r.Store, fsm.Config{Region: "a"})
	if err != nil {
		r.T.Fatal(err)
	}
	r.Machine = m
	r.T.Cleanup(func() { _ = m.Close() })
}

func (r *Rig) Apply(data []byte) fsm.Result {
	r.T.Helper()
	return r.ApplyBatch(data)[0]
}

// ApplyBatch applies commands in one call.
func (r *Rig) ApplyBatch(data ...[]byte) []fsm.Result {
	r.T.Helper()
	cmds := make([]fsm.Command, len(data))
	for i := range data {
		r.Index++
		cmds[i] = fsm.Command{Index: r.Index, Term: 1, Data: data[i]}
	}

	results, err := r.Machine.Apply(cmds)
	if err != nil {
		r.T.Fatal(err)
	}
	return results
}

// SealAndCertify makes a seal, and certifies it so that there is always room for the next.
func (r *Rig) SealAndCertify() {
	r.T.Helper()
	if s := r.Apply(fsm.EncodeSeal()).Seal; s != nil {
		r.Apply(r.Fed.Certify(s))
	}
}

func (r *Rig) Submit(envs ...*pci.Envelope) []fsm.Receipt {
	r.T.Helper()
	var canonical [][]byte
	for _, e := range envs {
		canonical = append(canonical, e.Canonical())
	}
	return r.Apply(fsm.EncodeProofs(r.Now, canonical)).Receipts
}

func (r *Rig) SubmitExpect(code pci.Code, env *pci.Envelope) fsm.Receipt {
	r.T.Helper()
	rec := r.Submit(env)[0]
	if rec.Code != code {
		r.T.Fatalf("%s: got %v (%s), want %v", env.Payload.Action, rec.Code, rec.Reason, code)
	}
	return rec
}

func (r *Rig) View() *fsm.View {
	r.T.Helper()
	v, err := r.Machine.View()
	if err != nil {
		r.T.Fatal(err)
	}
	r.T.Cleanup(func() { _ = v.Close() })
	return v
}

func (r *Rig) Size() int64 { return r.Machine.Size() }

// RegisterAgent gives an agent that the operator has registered.
func (r *Rig) RegisterAgent(id string) *fsmtest.Sender {
	r.T.Helper()
	a := r.Fed.Agent(id, r.Now)
	r.SubmitExpect(pci.Success, r.Fed.Operator("a", r.Now).Sign("agent.register", map[string]any{
		"region": "a", "agent_id": id,
		"agent_type": "PAT", "public_key": fmt.Sprintf("%x", a.Key.Public()), "owner": "acme",
	}, "", func(d *pci.Draft) {
		d.Nonce = fsmtest.Key("nonce-" + id).Seed()
	}))
	return a
}

func OpenData(session string, more ...string) map[string]any {
	d := map[string]any{"region": "a", "session": session}
	if len(more) > 0 {
		var agents []any
		for _, m := range more {
			agents = append(agents, m)
		}
		d["agents"] = agents
	}
	return d
}

func TestSession_FromOpenToTerminated(t *testing.T) {
	r := New(t, fsmtest.New(1, 3))
	a := r.RegisterAgent("alice")
	rec := r.SubmitExpect(pci.Success, a.Sign("session.open", OpenData("s1"), ""))
	for _, state := range []string{"active", "computing", "validated", "committed", "terminated"} {
		next := r.SubmitExpect(pci.Success, a.Sign("session.transition", fsmtest.Transition("s1", state), rec.Head))
		if next.State != state || next.Head == rec.Head || next.Index != rec.Index+1 {
			t.Fatalf("step to %s gave %+v after %+v", state, next, rec)
		}
		rec = next
	}

	r.SubmitExpect(pci.RejectStateMismatch, a.Sign("session.transition", fsmtest.Transition("s1", "active"), rec.Head))
	v := r.View()
	s, err := v.Session("s1")
	if err != nil || len(s.Tips) != 0 || s.Nodes != 6 {
		t.Fatalf("session after its end: %+v, %v", s, err)
	}

	steps, err := v.History("s1", 0, 100)
	if err != nil || len(steps) != 6 || steps[5].Hash.String() != rec.Head || steps[5].Node.Parents[0] != steps[4].Hash {
		t.Fatalf("history: %v, %v", steps, err)
	}
}

func TestGates_DenyInOrder(t *testing.T) {
	fed := fsmtest.New(1, 3)
	r := New(t, fed)
	a := r.RegisterAgent("alice")
	bad := func(d *pci.Draft) {
		d.IhsanScore = 0.9
		d.SNRScore = 0.5
		d.PolicyHash = "other"
	}

	snr := func(d *pci.Draft) { d.SNRScore, d.PolicyHash = 0.5, "other" }
	policy := func(d *pci.Draft) { d.PolicyHash = "other" }
	late := func(d *pci.Draft) { bad(d); d.Timestamp = d.Timestamp.Add(-121_000_000_000) }
	stranger := fed.Agent("mallory", r.Now)
	operator := fed.Operator("a", r.Now)
	for _, c := range []struct {
		name  string
		env   *pci.Envelope
		code  pci.Code
		entry bool
	}{
		{"unknown action", a.Sign("session.fly", OpenData("x"), "", bad), pci.RejectSchema, false},
		{"missing member", a.Sign("session.open", map[string]any{"region": "a"}, "", bad), pci.RejectSchema, false},
		{
			"unknown member",
			a.Sign("session.open", map[string]any{"region": "a", "session": "x", "resource": 1}, "", bad),
			pci.RejectSchema, false,
		},
		{
			"other region", a.Sign("session.open", map[string]any{"region": "b", "session": "x"}, "", bad),
			pci.RejectSchema, false,
		},
		{"stranger", stranger.Sign("session.open", OpenData("x"), "", late), pci.RejectRoleViolation, false},
		{"stale", a.Sign("session.open", OpenData("x"), "", late), pci.RejectTimestampStale, false},
		{"ihsan", a.Sign("session.open", OpenData("x"), "", bad), pci.RejectIhsanBelowMin, true},
		{"snr", a.Sign("session.open", OpenData("x"), "", snr), pci.RejectSNRBelowMin, true},
		{"policy", a.Sign("session.open", OpenData("x"), "", policy), pci.RejectPolicyMismatch, true},
		{
			"agent as operator", a.Sign("agent.revoke", map[string]any{"region": "a", "agent_id": "alice"}, ""),
			pci.RejectRoleViolation, true,
		},
		{"operator as agent", operator.Sign("session.open", OpenData("x"), ""), pci.RejectRoleViolation, true},
		{"no session", a.Sign("session.transition", fsmtest.Transition("x", "active"), "", late), pci.RejectStateMismatch, false},
		{"other document", a.Sign("session.open", OpenData("x"), strings.Repeat("a", 64)), pci.RejectPolicyMismatch, true},
		{
			"no document", a.Sign("session.open", OpenData("x"), "", func(d *pci.Draft) { d.StateHash = "" }),
			pci.RejectPolicyMismatch, true,
		},
		{"ok", a.Sign("session.open", OpenData("x"), ""), pci.Success, true},
		{
			"stranger without a tip", stranger.Sign("session.transition", fsmtest.Transition("x", "active"), ""),
			pci.RejectRoleViolation, false,
		},
		{
			"no tip", a.Sign("session.transition", fsmtest.Transition("x", "active"), strings.Repeat("a", 64), late),
			pci.RejectStateMismatch, false,
		},
		{"opened twice", a.Sign("session.open", OpenData("x"), ""), pci.RejectStateMismatch, true},
	} {
		before := r.Size()
		rec := r.SubmitExpect(c.code, c.env)
		if got := r.Size() > before; got != c.entry || rec.HasEntry != c.entry {
			t.Errorf("%s: an entry was made: %v, want %v (receipt %+v)", c.name, got, c.entry, rec)
		}
		if c.entry && c.code != pci.Success && rec.Message() == "" {
			t.Errorf("%s: no message", c.name)
		}
	}
}

func TestRetry_GetsFirstReceipt(t *testing.T) {
	r := New(t, fsmtest.New(1, 3))
	a := r.RegisterAgent("alice")
	opened, refused := a.Sign("session.open", OpenData("s"), ""), a.Sign("session.open", OpenData("s"), "")
	first, second := r.SubmitExpect(pci.Success, opened), r.SubmitExpect(pci.RejectStateMismatch, refused)
	size := r.Size()
	r.Now += 3_600_000 // long after its timestamp has gone stale
	for _, c := range []struct {
		env  *pci.Envelope
		want fsm.Receipt
	}{{opened, first}, {refused, second}} {
		got := r.Submit(c.env, c.env)
		c.want.Repeated = true
		if !reflect.DeepEqual(got[0], c.want) || !reflect.DeepEqual(got[1], c.want) {
			t.Fatalf("retry got %+v, want %+v", got, c.want)
		}
	}

	if r.Size() != size {
		t.Fatal("a retry made an entry")
	}
}

func TestReplayGate_RemembersNonceWithinWindow(t *testing.T) {
	r := New(t, fsmtest.New(1, 3))
	a := r.RegisterAgent("alice")
	nonce := func(d *pci.Draft) { d.Nonce = [32]byte{7} }
	r.SubmitExpect(pci.RejectIhsanBelowMin, a.Sign("session.open", OpenData("s"), "", nonce, func(d *pci.Draft) {
		d.IhsanScore = 0
	}))
	r.SubmitExpect(pci.RejectNonceReplay, a.Sign("session.open", OpenData("s"), "", nonce))
	r.Now += 299_999
	a.NowMillis = r.Now
	r.SubmitExpect(pci.RejectNonceReplay, a.Sign("session.open", OpenData("s"), "", nonce))
	r.Now++
	r.SubmitExpect(pci.Success, a.Sign("session.open", OpenData("s"), "", nonce))
	r.SubmitExpect(pci.RejectNonceReplay, a.Sign("session.open", OpenData("s2"), "", nonce))
}

// Records returns the records whose keys begin with a prefix.
func (r *Rig) Records(prefix string) []store.Write {
	r.T.Helper()
	upper := []byte(prefix)
	upper[len(upper)-1]++
	return storetest.Records(r.T, r.Store, []byte(prefix), upper)
}

func (r *Rig) CountRecords(prefix []byte) int { return len(r.Records(string(prefix))) }

func TestDenialLimit_AppliesPerAgentAndKind(t *testing.T) {
	r := New(t, fsmtest.New(1, 3, fsmtest.Lenient))
	a, b := r.RegisterAgent("alice"), r.RegisterAgent("bob")
	low := func(d *pci.Draft) { d.IhsanScore = 0 }
	for i := range 60 {
		if rec := r.SubmitExpect(pci.RejectIhsanBelowMin, a.Sign("session.open", OpenData("s"), "", low)); !rec.HasEntry {
			t.Fatalf("refusal %d made no entry", i)
		}
	}

	size := r.Size()
	if rec := r.SubmitExpect(pci.RejectRateLimited, a.Sign("session.open", OpenData("s"), "", low)); rec.HasEntry || r.Size() != size {
		t.Fatal("a limited refusal made an entry")
	}

	r.SubmitExpect(pci.Success, a.Sign("session.open", OpenData("s"), ""))             // what passes is not limited
	r.SubmitExpect(pci.RejectStateMismatch, a.Sign("session.open", OpenData("s"), "")) // counted apart
	r.SubmitExpect(pci.RejectIhsanBelowMin, b.Sign("session.open", OpenData("s"), "", low))
	r.Now += 60_000
	a.NowMillis = r.Now
	r.SubmitExpect(pci.RejectIhsanBelowMin, a.Sign("session.open", OpenData("s"), "", low))
}

func TestLogTime_NeverGoesBack(t *testing.T) {
	r := New(t, fsmtest.New(1, 3))
	a := r.RegisterAgent("alice")
	r.Now += 5_000
	first := r.SubmitExpect(pci.Success, a.Sign("session.open", OpenData("s"), ""))
	r.Now -= 60_000
	second := r.SubmitExpect(pci.Success, a.Sign("session.transition", fsmtest.Transition("s", "active"), first.Head))
	if second.TimeMillis != first.TimeMillis {
		t.Fatalf("log time went from %d to %d", first.TimeMillis, second.TimeMillis)
	}

	r.Now += 3_600_000
	r.SubmitExpect(pci.RejectTimestampStale, a.Sign("session.open", OpenData("t"), "")) // makes no entry, so moves nothing
	if v := r.View(); v.LogTimeMillis() != first.TimeMillis {
		t.Fatal("a batch without an entry moved log time")
	}
}

func TestMachine_StopsOnDocumentMismatch(t *testing.T) {
	fed, other := fsmtest.New(1, 3), fsmtest.New(1, 3, fsmtest.OpenRegistration)
	m, err := fsm.Open(store.NewMemory(), fsm.Config{Region: "a", Own: fed.Document})
	if err != nil {
		t.Fatal(err)
	}

	_, err = m.Apply([]fsm.Command{{Index: 1, Term: 1, Data: fsm.EncodeGenesis(Start, other.Document.Canonical())}})
	if !errors.Is(err, fsm.ErrStop) || m.Size() != 0 {
		t.Fatalf("founded on another document: %v", err)
	}

	r := New(t, other)
	if _, err := fsm.Open(r.Store, fsm.Config{Region: "a", Own: fed.Document}); !errors.Is(err, fsm.ErrStop) {
		t.Fatalf("opened a state that goes by another document: %v", err)
	}
}
