package fsm_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/fxamacker/cbor/v2"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/protocol/memory"
	"github.com/bizra/bizra/protocol/outcome"
)

func stateBytes(r *Rig) (size int) {
	for _, record := range r.Records("S") {
		size += len(record.Key) + len(record.Value)
	}
	return size
}

// paddedMemoryProof returns a memory whose proof has exactly this size, because of invented conditions.
func paddedMemoryProof(agent *fsmtest.Sender, text string, size int) *pci.Envelope {
	cleared := []any{""}
	for {
		env := agent.Sign(action.MemoryStore, MemoryData("person", text, "cleared", cleared), "")
		missing := size - len(env.Canonical())
		switch {
		case missing == 0:
			return env
		case missing > 80:
			cleared = append(cleared, strings.Repeat("x", 72))
		default:
			cleared[0] = strings.Repeat("x", missing)
		}
	}
}

func TestPermanentRecords_OfForgottenMemoriesAreSmall(t *testing.T) {
	const memories, besideProofMax = 20, 2 << 10
	r := New(t, fsmtest.New(1, 3, fsmtest.ShortHistory))
	eve := r.RegisterAgent("eve")
	before := stateBytes(r)
	if rec := r.SubmitExpect(pci.RejectSchema, paddedMemoryProof(eve, "large", fsm.MemoryProofBytesMax+1)); rec.HasEntry {
		t.Error("a memory that is too large has an entry")
	}

	for i := range memories {
		rec := r.SubmitExpect(pci.Success, paddedMemoryProof(eve, fmt.Sprint(i), fsm.MemoryProofBytesMax))
		r.SubmitExpect(pci.Success, ForgetProof(eve, fmt.Sprintf("%x", rec.Digest)))
	}
	r.RevokeAgent("eve")
	advanceDays(r, 10)

	if each := (stateBytes(r) - before) / memories; each > fsm.MemoryProofBytesMax+besideProofMax {
		t.Errorf("each forgotten memory keeps %d bytes in the state, want at most %d",
			each, fsm.MemoryProofBytesMax+besideProofMax)
	}
}

func TestStore_AcceptsLargestMemory(t *testing.T) {
	r := New(t, fsmtest.New(1, 3))
	agent := r.RegisterAgent(strings.Repeat("é", pci.AgentIDBytesMax/2))
	scope := memory.ProjectPrefix + strings.Repeat("p", memory.NameBytesMax)
	var sources []any
	for i := range memory.SourcesMax {
		sources = append(sources, fmt.Sprintf("%064x", i))
	}

	first := r.StoreMemory(agent, scope, "first")
	r.StoreMemory(agent, scope, "second", "sources", sources, "replaces", first, "until", r.Now+Day)
}

// leaveRoomForOneRecord counts so many lasting records for a party that only one more fits.
func leaveRoomForOneRecord(r *Rig, party []byte) {
	r.T.Helper()
	count, err := cbor.Marshal(fsm.LastingRecordsMax - 1)
	if err == nil {
		err = r.Store.Commit([]store.Write{{Key: append([]byte("Slasting/"), party...), Value: count}})
	}
	if err != nil {
		r.T.Fatal(err)
	}
	r.OpenMachine()
}

// newRigWithoutFsck is for [Rig.leaveRoomForOneRecord], after which the state does not follow from the ledger.
func newRigWithoutFsck(t *testing.T) *AccessRig {
	t.Helper()
	return &AccessRig{Rig: New(t, fsmtest.New(1, 3))}
}

func TestPermanentRecords_AreLimited(t *testing.T) {
	const full = "too-many-lasting-records"
	byOperator := map[string]func(h *AccessRig, name string) *pci.Envelope{
		"agents": func(h *AccessRig, name string) *pci.Envelope {
			return h.OperatorProof(action.AgentRegister, RegisterData(name, HexKey(name), "owner"))
		},
		"erasures": func(h *AccessRig, name string) *pci.Envelope {
			return h.OperatorProof(action.AttachmentErase, map[string]any{"region": "a", "attachments": []any{HexKey(name)}})
		},
		"voters": func(h *AccessRig, name string) *pci.Envelope {
			return h.OperatorProof(action.RegionVoter, map[string]any{"region": "a", "op": "add", "name": name, "node": HexKey(name)})
		},
		"children": func(h *AccessRig, name string) *pci.Envelope {
			return h.RegisterChildProof(name, fsmtest.NewChild(name, 1).Document)
		},
		"invitations": func(h *AccessRig, name string) *pci.Envelope {
			return h.InviteProof(grant.Invite{Name: name, Role: grant.ReadReplica})
		},
		"keys": func(h *AccessRig, name string) *pci.Envelope {
			return h.AddGrantProof(grant.Item{Name: name, Kind: grant.KindKey, Role: grant.ReadReplica, Key: PublicKey(name)})
		},
	}
	for kind, addProof := range byOperator {
		t.Run(kind, func(t *testing.T) {
			h := newRigWithoutFsck(t)
			h.RegisterAgent("stolen")
			operator := h.Operator().Key.Public()
			leaveRoomForOneRecord(h.Rig, operator[:])
			h.SubmitExpect(pci.Success, addProof(h, "last"))
			h.MustDenyAs(full, WithEntry, addProof(h, "beyond"))
			h.RevokeAgent("stolen")
		})
	}

	t.Run("holders", func(t *testing.T) {
		h := newRigWithoutFsck(t)
		h.JoinInstances("first")
		line := PublicKey("line-pods")
		leaveRoomForOneRecord(h.Rig, line[:])
		h.SubmitExpect(pci.Success, h.JoinProof("pods", grant.Agent, "last"))
		h.MustDenyAs(full, WithoutEntry, h.JoinProof("pods", grant.Agent, "beyond"))
	})

	t.Run("agents that register themselves", func(t *testing.T) {
		r := New(t, fsmtest.New(1, 3, fsmtest.OpenRegistration))
		leaveRoomForOneRecord(r, nil)
		last := r.Fed.Agent("last", r.Now)
		r.SubmitExpect(pci.Success, last.Sign(action.SessionOpen, OpenData("s1"), ""))
		r.MustDenyAs(full, WithEntry, r.Fed.Agent("beyond", r.Now).Sign(action.SessionOpen, OpenData("s2"), ""))
		r.SubmitExpect(pci.Success, last.Sign(action.SessionOpen, OpenData("s3"), ""))
		r.RegisterAgent("by-an-operator")
	})
}

// The largest envelope meets the largest analysis that it allows, the most rules on trial, and the most labels.
func TestEntry_LargestCanBeParsed(t *testing.T) {
	var trials string
	for i := range 32 {
		trials += fmt.Sprintf("- {name: %s%02d, deny: {tool: refund}, trial: true}\n", strings.Repeat("t", 62), i)
	}
	asks := "- {name: " + strings.Repeat("a", 64) + ", ask: {does: run}, above: {limit: 1, per: day, sum: amount}}\n"
	r := NewAccessRig(t, WithRules(trials+asks))
	r.MustAccept(r.SetRulesProof(trials))
	r.InviteAndJoin(grant.Workstation, "one")

	var labels []any
	for i := range 65 {
		labels = append(labels, fmt.Sprintf("%s%02d", strings.Repeat("l", 30), i))
	}
	effects := []any{map[string]any{"does": "run", "what": "code", "where": "project", "labels": labels}}
	step := func(padding int) *pci.Envelope {
		return r.RefundProof("one", 900, "effects", effects, "approval", "click", "input", strings.Repeat("x", padding))
	}

	analysis := &outcome.Analysis{Held: slices.Repeat([]string{strings.Repeat("c", 94)}, 10)}
	got := r.SubmitWithAnalysis(step(pci.EnvelopeBytesMax-len(step(0).Canonical())), analysis)
	WantAccepted(t, got)

	text, err := r.View().EntryText(got.Index)
	if err == nil {
		_, err = entry.Parse(text)
	}
	if err != nil || len(text) <= pci.EnvelopeBytesMax+8<<10 {
		t.Errorf("an entry of %d bytes gives %v, want a valid one with an outcome of more than 8 KiB", len(text), err)
	}
}
