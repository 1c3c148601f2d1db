package session_test

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/bizra/bizra/governance/session"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/test/kit/vectors"
)

// book has the nodes of a test by hash.
type book map[session.Hash]*session.Node

func wantRefusal(t *testing.T, err error, code pci.Code, reason string) {
	t.Helper()
	var rej *pci.Reject
	if !errors.As(err, &rej) || rej.Code != code || rej.Detail != reason {
		t.Fatalf("got %v, want %v %s", err, code, reason)
	}
}

func TestVectorsSession(t *testing.T) {
	var file struct {
		Cases []struct {
			Table map[string][]string
			Steps []struct {
				From, To, Type string
				OK             bool
			}
		}
	}

	vectors.Load(t, "session.json", &file)
	checked := 0
	for _, c := range file.Cases {
		for from, to := range c.Table {
			s, ok := session.ParseState(from)
			var names []string
			for _, n := range s.Successors() {
				names = append(names, n.String())
			}

			slices.Sort(names)
			slices.Sort(to)
			if !ok || !slices.Equal(names, to) {
				t.Errorf("%s leads to %v, the table says %v", from, names, to)
			}

			checked++
		}
		for _, step := range c.Steps {
			if step.Type != "standard" {
				continue // the reference checks the table only for these
			}
			from, ok1 := session.ParseState(step.From)
			to, ok2 := session.ParseState(step.To)
			if !ok1 || !ok2 || session.StepAllowed(from, to) != step.OK {
				t.Errorf("%s → %s: allowed %v, the reference says %v",
					step.From, step.To, session.StepAllowed(from, to), step.OK)
			}
			checked++
		}
	}

	if checked < 100 {
		t.Fatalf("only %d cases were checked", checked)
	}
}

// rig tests one session.
type rig struct {
	t *testing.T
	s *session.Session
	b book
	n int64
}

func newRig(t *testing.T) *rig {
	st := session.Step{Agent: "a", Session: "s", Agents: []string{"b"}}
	s := new(session.Open(st))
	return &rig{t: t, s: s, b: book{s.Last.Hash: st.Node(session.Init)}}
}

func (r *rig) step(st session.Step) (session.Hash, error) {
	r.n++
	st.Index, st.Session, st.Digest = r.n, "s", sha256.Sum256(fmt.Append(nil, r.n))
	if err := r.s.CheckHeads(&st); err != nil {
		return session.Hash{}, err
	}

	next, err := r.s.Apply(&st)
	if err != nil {
		return session.Hash{}, err
	}

	r.s, r.b[next.Last.Hash] = next, st.Node(next.Last.State)
	return next.Last.Hash, nil
}

func (r *rig) must(st session.Step) session.Hash {
	r.t.Helper()
	h, err := r.step(st)
	if err != nil {
		r.t.Fatal(err)
	}
	return h
}

func (r *rig) walk(head session.Hash, states ...session.State) session.Hash {
	r.t.Helper()
	for _, to := range states {
		head = r.must(session.Step{Type: session.Standard, StateHash: head, To: to})
	}
	return head
}

func TestBranchKeepsTheOldTip(t *testing.T) {
	r := newRig(t)
	head := r.walk(r.s.Tips[0].Hash, session.Active)
	b := r.must(session.Step{Type: session.Branch, StateHash: head})
	if len(r.s.Tips) != 2 || r.b[b].State != session.Active || r.b[b].Parents[0] != head {
		t.Fatalf("after a branch: %+v, node %+v", r.s, r.b[b])
	}
	if again := r.must(session.Step{Type: session.Branch, StateHash: head}); again == b {
		t.Fatal("the same branch, made by another entry, is the same node")
	}
}

func TestTipsAreLimited(t *testing.T) {
	r := newRig(t)
	head := r.s.Tips[0].Hash
	for range session.TipsMax - 1 {
		r.must(session.Step{Type: session.Branch, StateHash: head})
	}

	if len(r.s.Tips) != session.TipsMax {
		t.Fatalf("%d tips", len(r.s.Tips))
	}

	_, err := r.step(session.Step{Type: session.Branch, StateHash: head})
	wantRefusal(t, err, pci.RejectInvariantFailed, session.ReasonTooManyTips)
	var heads []session.Hash
	for _, tip := range r.s.Tips {
		heads = append(heads, tip.Hash)
	}

	m := r.must(session.Step{Type: session.Merge, StateHash: heads[3], Heads: heads})
	if len(r.s.Tips) != 1 || r.s.Tips[0].Hash != m || len(r.b[m].Parents) != session.TipsMax {
		t.Fatalf("after merging all: %+v", r.s.Tips)
	}
}

func TestMergeRefusals(t *testing.T) {
	r := newRig(t)
	a := r.walk(r.s.Tips[0].Hash, session.Active)
	b := r.must(session.Step{Type: session.Branch, StateHash: a})
	c := r.walk(b, session.Computing)
	gone := session.Hash{9}
	_, err := r.step(session.Step{Type: session.Merge, StateHash: a, Heads: []session.Hash{a, c}})
	wantRefusal(t, err, pci.RejectInvariantFailed, session.ReasonHeadsDiffer)
	_, err = r.step(session.Step{Type: session.Merge, StateHash: a, Heads: []session.Hash{a, b}})
	wantRefusal(t, err, pci.RejectStateMismatch, session.ReasonHeadNotATip)
	_, err = r.step(session.Step{Type: session.Merge, StateHash: a, Heads: []session.Hash{c, gone}})
	wantRefusal(t, err, pci.RejectStateMismatch, session.ReasonStateNotAHead)
	_, err = r.s.Apply(&session.Step{Type: session.Merge, StateHash: gone, Heads: []session.Hash{a, gone}})
	wantRefusal(t, err, pci.RejectStateMismatch, session.ReasonNotATip)
}

func TestRollbackGoesOnInTheAncestorsState(t *testing.T) {
	r := newRig(t)
	failed := r.walk(r.s.Tips[0].Hash, session.Active, session.Computing, session.Failed)
	back := r.must(session.Step{Type: session.Rollback, StateHash: failed, To: session.Active, Reason: "again"})
	if n := r.b[back]; n.State != session.Active || n.Parents[0] != failed || len(r.s.Tips) != 1 {
		t.Fatalf("rolled back to %+v", n)
	}
}

func TestRecovery(t *testing.T) {
	r := newRig(t)
	failed := r.walk(r.s.Tips[0].Hash, session.Active, session.Failed)
	_, err := r.step(session.Step{Type: session.Recovery, StateHash: failed, To: session.Recovered})
	wantRefusal(t, err, pci.RejectInvariantFailed, session.ReasonRecoveryReason)
	_, err = r.step(session.Step{Type: session.Recovery, StateHash: failed, To: session.Terminated, Reason: "x"})
	wantRefusal(t, err, pci.RejectInvariantFailed, session.ReasonStepNotAllowed)
	r.must(session.Step{Type: session.Recovery, StateHash: failed, To: session.Recovered, Reason: "x"})
}

func TestOnlyItsAgentsMoveASession(t *testing.T) {
	r := newRig(t)
	if r.s.CheckRole("a") != nil || r.s.CheckRole("b") != nil {
		t.Fatal("the opener or a named agent is refused")
	}
	wantRefusal(t, r.s.CheckRole("c"), pci.RejectRoleViolation, session.ReasonAgentNotNamed)
}

// TestSessionProperties takes random steps. It checks that a node comes after its parents, that tips are sorted and
// exist, and that no step extends a terminated node.
func TestSessionProperties(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		r := newRig(t)
		for range rapid.IntRange(1, 60).Draw(rt, "steps") {
			if len(r.s.Tips) == 0 {
				break
			}

			tip := rapid.SampledFrom(r.s.Tips).Draw(rt, "tip")
			other := rapid.SampledFrom(r.s.Tips).Draw(rt, "other")
			st := session.Step{
				StateHash: tip.Hash, Reason: "r", To: session.State(rapid.IntRange(0, 9).Draw(rt, "to")),
				Type: session.Type(rapid.IntRange(1, 5).Draw(rt, "type")), Heads: []session.Hash{tip.Hash, other.Hash},
			}
			if st.Type == session.Merge && tip == other {
				continue
			}

			before := r.s
			h, err := r.step(st)
			var rej *pci.Reject
			if err != nil && !errors.As(err, &rej) {
				rt.Fatal(err)
			}
			if err != nil {
				if r.s != before {
					rt.Fatal("a refused step changed the session")
				}
				continue
			}

			n := r.b[h]
			for _, p := range n.Parents {
				if r.b[p].Index >= n.Index || r.b[p].State == session.Terminated {
					rt.Fatalf("node %+v stands on %+v", n, r.b[p])
				}
			}

			if !slices.IsSortedFunc(r.s.Tips, func(a, b session.Tip) int { return a.Hash.Compare(b.Hash) }) {
				rt.Fatal("tips are not sorted")
			}
			if want := session.Hash(sha256.Sum256(fmt.Append(nil, n.Index))); h != want {
				rt.Fatalf("node %+v has the head %v, want the digest of its proof, %v", n, h, want)
			}
		}
	})
}

func BenchmarkTransition(b *testing.B) {
	s := new(session.Open(session.Step{Agent: "a", Session: "0fe85c04-0000-4000-8000-ac5cda9b9ff0"}))
	b.ReportAllocs()
	states := []session.State{session.Active, session.Suspended, session.Resumed}
	for i := 0; b.Loop(); i++ {
		st := session.Step{Type: session.Standard, StateHash: s.Tips[0].Hash, To: states[i%3], TimeMillis: int64(i)}
		next, err := s.Apply(&st)
		if err != nil {
			b.Fatal(err)
		}
		s = next
	}
}
