package fsm_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/fxamacker/cbor/v2"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/grant"
)

// stateBytes returns the size of all keys and values of the state.
func stateBytes(r *fsmrig.Rig) (size int) {
	for _, record := range r.Records("S") {
		size += len(record.Key) + len(record.Value)
	}
	return size
}

// paddedMemoryProof returns a memory whose proof has exactly this size, because of invented conditions.
func paddedMemoryProof(agent *fsmtest.Sender, text string, size int) *pci.Envelope {
	cleared := []any{""}
	for {
		env := agent.Sign(action.MemoryStore, fsmrig.MemoryData("person", text, "cleared", cleared), "")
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
	r := fsmrig.New(t, fsmtest.New(1, 3, fsmtest.ShortHistory))
	eve := r.RegisterAgent("eve")
	before := stateBytes(r)
	if rec := r.SubmitExpect(pci.RejectSchema, paddedMemoryProof(eve, "large", fsm.MemoryProofBytesMax+1)); rec.HasEntry {
		t.Error("a memory that is too large has an entry")
	}

	for i := range memories {
		rec := r.SubmitExpect(pci.Success, paddedMemoryProof(eve, fmt.Sprint(i), fsm.MemoryProofBytesMax))
		r.SubmitExpect(pci.Success, fsmrig.ForgetProof(eve, fmt.Sprintf("%x", rec.Digest)))
	}
	r.RevokeAgent("eve")
	advanceDays(r, 10)

	if each := (stateBytes(r) - before) / memories; each > fsm.MemoryProofBytesMax+besideProofMax {
		t.Errorf("each forgotten memory keeps %d bytes in the state, want at most %d",
			each, fsm.MemoryProofBytesMax+besideProofMax)
	}
}

// leaveRoomForOneRecord sets a party's count of permanent records to one below the limit, and restarts the machine.
func leaveRoomForOneRecord(r *fsmrig.Rig, party []byte) {
	r.T.Helper()
	count, err := cbor.Marshal(fsm.PermanentRecordsMax - 1)
	if err == nil {
		err = r.Store.Commit([]store.Write{{Key: append([]byte("Slasting/"), party...), Value: count}})
	}
	if err != nil {
		r.T.Fatal(err)
	}
	r.OpenMachine()
}

// newRigWithoutFsck is for [leaveRoomForOneRecord], after which the state does not follow from the ledger.
func newRigWithoutFsck(t *testing.T) *fsmrig.AccessRig {
	t.Helper()
	return &fsmrig.AccessRig{Rig: fsmrig.New(t, fsmtest.New(1, 3))}
}

func TestPermanentRecords_AreLimited(t *testing.T) {
	const full = "too-many-lasting-records"
	byOperator := map[string]func(h *fsmrig.AccessRig, name string) *pci.Envelope{
		"agents": func(h *fsmrig.AccessRig, name string) *pci.Envelope {
			return h.OperatorProof(action.AgentRegister, fsmrig.RegisterData(name, fsmrig.HexKey(name), "owner"))
		},
		"erasures": func(h *fsmrig.AccessRig, name string) *pci.Envelope {
			return h.OperatorProof(action.AttachmentErase, map[string]any{"region": "a", "attachments": []any{fsmrig.HexKey(name)}})
		},
		"voters": func(h *fsmrig.AccessRig, name string) *pci.Envelope {
			return h.OperatorProof(action.RegionVoter, map[string]any{"region": "a", "op": "add", "name": name, "node": fsmrig.HexKey(name)})
		},
		"children": func(h *fsmrig.AccessRig, name string) *pci.Envelope {
			return h.RegisterChildProof(name, fsmtest.NewChild(name, 1).Document)
		},
		"invitations": func(h *fsmrig.AccessRig, name string) *pci.Envelope {
			return h.InviteProof(grant.Invite{Name: name, Role: grant.ReadReplica})
		},
		"keys": func(h *fsmrig.AccessRig, name string) *pci.Envelope {
			return h.AddGrantProof(grant.Item{Name: name, Kind: grant.KindKey, Role: grant.ReadReplica, Key: fsmrig.PublicKey(name)})
		},
	}
	for kind, addProof := range byOperator {
		t.Run(kind, func(t *testing.T) {
			h := newRigWithoutFsck(t)
			h.RegisterAgent("stolen")
			operator := h.Operator().Key.Public()
			leaveRoomForOneRecord(h.Rig, operator[:])
			h.SubmitExpect(pci.Success, addProof(h, "last"))
			h.MustDenyAs(full, fsmrig.WithEntry, addProof(h, "beyond"))
			h.RevokeAgent("stolen")
		})
	}

	t.Run("holders", func(t *testing.T) {
		h := newRigWithoutFsck(t)
		h.JoinInstances("first")
		line := fsmrig.PublicKey("line-pods")
		leaveRoomForOneRecord(h.Rig, line[:])
		h.SubmitExpect(pci.Success, h.JoinProof("pods", grant.Agent, "last"))
		h.MustDenyAs(full, fsmrig.WithoutEntry, h.JoinProof("pods", grant.Agent, "beyond"))
	})

	t.Run("agents that register themselves", func(t *testing.T) {
		r := fsmrig.New(t, fsmtest.New(1, 3, fsmtest.OpenRegistration))
		leaveRoomForOneRecord(r, nil)
		last := r.Fed.Agent("last", r.Now)
		r.SubmitExpect(pci.Success, last.Sign(action.SessionOpen, fsmrig.OpenData("s1"), ""))
		r.MustDenyAs(full, fsmrig.WithEntry, r.Fed.Agent("beyond", r.Now).Sign(action.SessionOpen, fsmrig.OpenData("s2"), ""))
		r.SubmitExpect(pci.Success, last.Sign(action.SessionOpen, fsmrig.OpenData("s3"), ""))
		r.RegisterAgent("by-an-operator")
	})
}
