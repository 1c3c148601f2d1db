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
)

// nodesByHash holds the nodes that a test has created.
type nodesByHash map[session.Hash]*session.Node

func wantRejection(t *testing.T, err error, code pci.Code, reason string) {
	t.Helper()
	var rej *pci.Reject
	if !errors.As(err, &rej) || rej.Code != code || rej.Detail != reason {
		t.Fatalf("got %v, want %v %s", err, code, reason)
	}
}

// sessionRig holds one session under test, and all of its nodes.
type sessionRig struct {
	t         *testing.T
	current   *session.Session
	nodes     nodesByHash
	lastIndex int64
}

func newSessionRig(t *testing.T) *sessionRig {
	st := session.Step{Agent: "a", Session: "s", Agents: []string{"b"}}
	s := new(session.Open(st))
	return &sessionRig{t: t, current: s, nodes: nodesByHash{s.Last.Hash: st.Node(session.Init)}}
}

// apply gives st the next index and a unique digest, checks and applies it, and returns the new node's hash.
func (r *sessionRig) apply(st session.Step) (session.Hash, error) {
	r.lastIndex++
	st.Index, st.Session, st.Digest = r.lastIndex, "s", sha256.Sum256(fmt.Append(nil, r.lastIndex))
	if err := r.current.CheckHeads(&st); err != nil {
		return session.Hash{}, err
	}

	next, err := r.current.Apply(&st)
	if err != nil {
		return session.Hash{}, err
	}

	r.current, r.nodes[next.Last.Hash] = next, st.Node(next.Last.State)
	return next.Last.Hash, nil
}

func (r *sessionRig) mustApply(st session.Step) session.Hash {
	r.t.Helper()
	h, err := r.apply(st)
	if err != nil {
		r.t.Fatal(err)
	}
	return h
}

// mustTransition takes one standard step to each of the states, starting at head, and returns the last node's hash.
func (r *sessionRig) mustTransition(head session.Hash, states ...session.State) session.Hash {
	r.t.Helper()
	for _, to := range states {
		head = r.mustApply(session.Step{Type: session.Standard, StateHash: head, To: to})
	}
	return head
}

func TestSession_BranchKeepsOldTip(t *testing.T) {
	r := newSessionRig(t)
	head := r.mustTransition(r.current.Tips[0].Hash, session.Active)
	b := r.mustApply(session.Step{Type: session.Branch, StateHash: head})
	if len(r.current.Tips) != 2 || r.nodes[b].State != session.Active || r.nodes[b].Parents[0] != head {
		t.Fatalf("after a branch: %+v, node %+v", r.current, r.nodes[b])
	}
	if again := r.mustApply(session.Step{Type: session.Branch, StateHash: head}); again == b {
		t.Fatal("the same branch, made by another entry, is the same node")
	}
}

func TestSession_LimitsTips(t *testing.T) {
	r := newSessionRig(t)
	head := r.current.Tips[0].Hash
	for range session.TipsMax - 1 {
		r.mustApply(session.Step{Type: session.Branch, StateHash: head})
	}

	if len(r.current.Tips) != session.TipsMax {
		t.Fatalf("%d tips", len(r.current.Tips))
	}

	_, err := r.apply(session.Step{Type: session.Branch, StateHash: head})
	wantRejection(t, err, pci.RejectInvariantFailed, session.ReasonTooManyTips)
	var heads []session.Hash
	for _, tip := range r.current.Tips {
		heads = append(heads, tip.Hash)
	}

	m := r.mustApply(session.Step{Type: session.Merge, StateHash: heads[3], Heads: heads})
	if len(r.current.Tips) != 1 || r.current.Tips[0].Hash != m || len(r.nodes[m].Parents) != session.TipsMax {
		t.Fatalf("after merging all: %+v", r.current.Tips)
	}
}

func TestSession_RejectsInvalidMerge(t *testing.T) {
	r := newSessionRig(t)
	a := r.mustTransition(r.current.Tips[0].Hash, session.Active)
	b := r.mustApply(session.Step{Type: session.Branch, StateHash: a})
	c := r.mustTransition(b, session.Computing)
	unknown := session.Hash{9}
	_, err := r.apply(session.Step{Type: session.Merge, StateHash: a, Heads: []session.Hash{a, c}})
	wantRejection(t, err, pci.RejectInvariantFailed, session.ReasonHeadsDiffer)
	_, err = r.apply(session.Step{Type: session.Merge, StateHash: a, Heads: []session.Hash{a, b}})
	wantRejection(t, err, pci.RejectStateMismatch, session.ReasonHeadNotATip)
	_, err = r.apply(session.Step{Type: session.Merge, StateHash: a, Heads: []session.Hash{c, unknown}})
	wantRejection(t, err, pci.RejectStateMismatch, session.ReasonStateNotAHead)
	_, err = r.current.Apply(&session.Step{Type: session.Merge, StateHash: unknown, Heads: []session.Hash{a, unknown}})
	wantRejection(t, err, pci.RejectStateMismatch, session.ReasonNotATip)
}

func TestSession_RollbackTakesAncestorState(t *testing.T) {
	r := newSessionRig(t)
	failed := r.mustTransition(r.current.Tips[0].Hash, session.Active, session.Computing, session.Failed)
	back := r.mustApply(session.Step{Type: session.Rollback, StateHash: failed, To: session.Active, Reason: "again"})
	if n := r.nodes[back]; n.State != session.Active || n.Parents[0] != failed || len(r.current.Tips) != 1 {
		t.Fatalf("rolled back to %+v", n)
	}
}

func TestSession_RecoveryNeedsReasonAndTarget(t *testing.T) {
	r := newSessionRig(t)
	failed := r.mustTransition(r.current.Tips[0].Hash, session.Active, session.Failed)
	_, err := r.apply(session.Step{Type: session.Recovery, StateHash: failed, To: session.Recovered})
	wantRejection(t, err, pci.RejectInvariantFailed, session.ReasonRecoveryReason)
	_, err = r.apply(session.Step{Type: session.Recovery, StateHash: failed, To: session.Terminated, Reason: "x"})
	wantRejection(t, err, pci.RejectInvariantFailed, session.ReasonStepNotAllowed)
	r.mustApply(session.Step{Type: session.Recovery, StateHash: failed, To: session.Recovered, Reason: "x"})
}

func TestSession_RejectsUnauthorizedAgent(t *testing.T) {
	r := newSessionRig(t)
	if r.current.CheckRole("a") != nil || r.current.CheckRole("b") != nil {
		t.Fatal("the opener or a named agent is refused")
	}
	wantRejection(t, r.current.CheckRole("c"), pci.RejectRoleViolation, session.ReasonAgentNotNamed)
}

// TestSession_KeepsInvariantsUnderRandomSteps takes random steps. It checks that a node comes after its parents, that tips are sorted and
// exist, and that no step extends a terminated node.
func TestSession_KeepsInvariantsUnderRandomSteps(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		r := newSessionRig(t)
		for range rapid.IntRange(1, 60).Draw(rt, "steps") {
			if len(r.current.Tips) == 0 {
				break
			}

			tip := rapid.SampledFrom(r.current.Tips).Draw(rt, "tip")
			other := rapid.SampledFrom(r.current.Tips).Draw(rt, "other")
			st := session.Step{
				StateHash: tip.Hash, Reason: "r", To: session.State(rapid.IntRange(0, 9).Draw(rt, "to")),
				Type: session.Type(rapid.IntRange(1, 5).Draw(rt, "type")), Heads: []session.Hash{tip.Hash, other.Hash},
			}
			if st.Type == session.Merge && tip == other {
				continue
			}

			before := r.current
			h, err := r.apply(st)
			var rej *pci.Reject
			if err != nil && !errors.As(err, &rej) {
				rt.Fatal(err)
			}
			if err != nil {
				if r.current != before {
					rt.Fatal("a refused step changed the session")
				}
				continue
			}

			n := r.nodes[h]
			for _, p := range n.Parents {
				if r.nodes[p].Index >= n.Index || r.nodes[p].State == session.Terminated {
					rt.Fatalf("node %+v stands on %+v", n, r.nodes[p])
				}
			}

			if !slices.IsSortedFunc(r.current.Tips, func(a, b session.Tip) int { return a.Hash.Compare(b.Hash) }) {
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
