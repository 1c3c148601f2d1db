package session

import (
	"fmt"
	"slices"

	"github.com/bizra/bizra/pci"
)

// Limits on a session.
const (
	TipsMax        = 64   // concurrent tips, and heads in a merge
	AgentsMax      = 64   // additional agents that the opener can authorize
	AgentsBytesMax = 4096 // total length of their IDs, which are stored with every step
	IDBytesMax     = 128  // length of a session ID
	ReasonBytesMax = 1024 // length of a step's reason
	NameBytesMax   = 128  // length of a branch name
)

// Tip is a node that a step can extend.
type Tip struct {
	_     struct{} `cbor:",toarray"`
	Hash  Hash
	State State
	Index int64 // index of the entry that created the node
}

// Session is the state of a session. It lists the agents that may change it, and its tips sorted by hash. A terminated
// node is not a tip, so a session without tips has ended.
type Session struct {
	_            struct{} `cbor:",toarray"`
	ID           string
	Opener       string   // agent_id
	Agents       []string // sorted, excluding the opener
	Tips         []Tip
	Nodes        uint64 // number of nodes
	OpenedMillis int64  // log time
	Last         Tip    // the latest node, even if it is terminated
}

// Rejection reasons. They are stored in receipts and ledger entries, so they must not change within a state version.
const (
	ReasonSessionExists  = "session-exists"
	ReasonSessionUnknown = "session-unknown"
	ReasonNotATip        = "state-hash-not-a-tip"
	ReasonOtherDocument  = "open-names-other-document"
	ReasonAgentNotNamed  = "agent-not-of-session"
	ReasonStepNotAllowed = "step-not-allowed"
	ReasonNoRunningCall  = "no-running-call"
	ReasonRecoveryReason = "recovery-needs-reason"
	ReasonTooManyTips    = "too-many-tips"
	ReasonHeadsDiffer    = "heads-differ-in-state"
	ReasonHeadNotATip    = "head-not-a-tip"
	ReasonStateNotAHead  = "state-hash-not-a-head"
	ReasonNoAncestor     = "ancestor-not-found"
)

// Step is a session step requested by a proof. Its format has already been validated.
type Step struct {
	Type       Type
	Agent      string // agent_id of the sender
	Index      int64  // index of the entry that will record the step
	Digest     Hash   // digest of the proof, which identifies the new node
	StateHash  Hash   // the tip that the step extends; unused by Genesis
	Previous   Result // for Standard: result of the running call
	To         State  // for Standard and Recovery: target state; for Rollback: the ancestor's state
	Heads      []Hash // for Merge: two or more distinct heads
	Ancestor   Hash   // for Rollback; the caller must verify that it is an ancestor
	Reason     string
	Agents     []string // for Genesis: additional agents that may modify the session, sorted and unique
	Session    string
	TimeMillis int64
}

func rejection(code pci.Code, reason string) error { return &pci.Reject{Code: code, Detail: reason} }

// Open returns a new session, which is a graph of an agent's steps. It has one node, which is also its only tip.
func Open(st Step) Session {
	tip := st.newTip(Init)
	return Session{
		ID: st.Session, Opener: st.Agent, Agents: st.Agents, Tips: []Tip{tip}, Nodes: 1,
		OpenedMillis: st.TimeMillis, Last: tip,
	}
}

// Unopened returns the implicit session that an agent's first step extends if it sent no session.open. It has no nodes
// yet. Its only tip is a placeholder: the digest of the federation document, which st references.
func Unopened(st Step) Session {
	return Session{
		ID:           st.Session,
		Opener:       st.Agent,
		Tips:         []Tip{{Hash: st.StateHash, State: Init}},
		OpenedMillis: st.TimeMillis,
	}
}

// newTip returns the node that the step creates as a tip, which later steps can extend, in the given state.
func (st *Step) newTip(state State) Tip { return Tip{Hash: st.Digest, State: state, Index: st.Index} }

// Node returns the node that the step adds to its session's graph, with the given state. The first node has no parent,
// a merge has the nodes that it merges, and any other has the node that it extends (StateHash). The caller sets Via,
// Data, and Evaluation.
func (st *Step) Node(state State) *Node {
	n := &Node{
		Index:      st.Index,
		Previous:   st.Previous,
		State:      state,
		Type:       st.Type,
		Reason:     st.Reason,
		TimeMillis: st.TimeMillis,
	}

	switch st.Type {
	case Genesis:
	case Merge:
		n.Parents = slices.SortedFunc(slices.Values(st.Heads), Hash.Compare)
	default:
		n.Parents = []Hash{st.StateHash}
	}
	return n
}

// CheckRole returns a [*pci.Reject] unless agent may modify the session: it opened the session, or the opener
// authorized it. This is the ROLE gate.
func (s *Session) CheckRole(agent string) error {
	if agent == s.Opener {
		return nil
	}
	if _, isAuthorized := slices.BinarySearch(s.Agents, agent); isAuthorized {
		return nil
	}
	return rejection(pci.RejectRoleViolation, ReasonAgentNotNamed)
}

// CheckHeads checks the heads of a merge, the nodes that it joins. Each must be a tip, and the node that the proof
// builds on (StateHash) must be among them. Other steps always pass. This is the STATE gate for a merge.
func (s *Session) CheckHeads(st *Step) error {
	if st.Type != Merge {
		return nil
	}
	if !slices.Contains(st.Heads, st.StateHash) {
		return rejection(pci.RejectStateMismatch, ReasonStateNotAHead)
	}

	for _, h := range st.Heads {
		if _, ok := s.Tip(h); !ok {
			return rejection(pci.RejectStateMismatch, ReasonHeadNotATip)
		}
	}

	return nil
}

// Apply adds a step to the session's graph. The step must build on a tip, which st.StateHash identifies. Apply returns
// the updated session without modifying s, or a [*pci.Reject] if the step is not allowed (the INVARIANT gate). Call
// [Session.CheckRole] and [Session.CheckHeads] first.
func (s *Session) Apply(st *Step) (*Session, error) {
	tip, ok := s.Tip(st.StateHash)
	if !ok {
		return nil, rejection(pci.RejectStateMismatch, ReasonNotATip)
	}

	// By default, the new node replaces the tip and keeps its state.
	state := tip.State
	consumed := []Hash{tip.Hash}
	switch st.Type {
	case Standard, Recovery:
		if err := checkTransition(tip.State, st); err != nil {
			return nil, err
		}
		state = st.To
	case Branch:
		if len(s.Tips) >= TipsMax {
			return nil, rejection(pci.RejectInvariantFailed, ReasonTooManyTips)
		}
		consumed = nil // a branch keeps the tip that it extends
	case Merge:
		for _, h := range st.Heads {
			if t, _ := s.Tip(h); t.State != state {
				return nil, rejection(pci.RejectInvariantFailed, ReasonHeadsDiffer)
			}
		}
		consumed = st.Heads
	case Rollback:
		state = st.To
	default:
		return nil, fmt.Errorf("apply a step of type %v to session %q: no such step", st.Type, s.ID)
	}

	return s.withNewTip(st.newTip(state), consumed), nil
}

// checkTransition checks that a standard or recovery step can move a session from the given state to st.To. A step can
// report a tool call's result (st.Previous) only while a call is running, in the state computing, and a recovery must
// go from failed to recovered, with a reason.
func checkTransition(from State, st *Step) error {
	if st.Previous != NotReported && from != Computing {
		return rejection(pci.RejectInvariantFailed, ReasonNoRunningCall)
	}

	if st.Type == Recovery {
		if from != Failed || st.To != Recovered {
			return rejection(pci.RejectInvariantFailed, ReasonStepNotAllowed)
		}
		if st.Reason == "" {
			return rejection(pci.RejectInvariantFailed, ReasonRecoveryReason)
		}
	}

	if _, ok := from.PathTo(st.To, st.Previous); !ok {
		return rejection(pci.RejectInvariantFailed, ReasonStepNotAllowed)
	}
	return nil
}

// withNewTip returns a copy of s in which a new node, tip, replaces the consumed ones among its tips. A terminated node
// is not added to the tips, because no step can extend it.
func (s *Session) withNewTip(tip Tip, consumed []Hash) *Session {
	next := *s
	next.Tips = make([]Tip, 0, len(s.Tips)+1)
	for _, t := range s.Tips {
		if !slices.Contains(consumed, t.Hash) {
			next.Tips = append(next.Tips, t)
		}
	}

	if tip.State != Terminated {
		i, _ := slices.BinarySearchFunc(next.Tips, tip.Hash, func(t Tip, h Hash) int { return t.Hash.Compare(h) })
		next.Tips = slices.Insert(next.Tips, i, tip)
	}

	next.Nodes++
	next.Last = tip
	return &next
}

// Tip returns the node with hash h, and reports whether it is a tip.
func (s *Session) Tip(h Hash) (Tip, bool) {
	i, ok := slices.BinarySearchFunc(s.Tips, h, func(t Tip, h Hash) int { return t.Hash.Compare(h) })
	if !ok {
		return Tip{}, false
	}
	return s.Tips[i], true
}
