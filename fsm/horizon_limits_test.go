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

func (r *rig) stateBytes() (size int) {
	for _, record := range r.records("S") {
		size += len(record.Key) + len(record.Value)
	}
	return size
}

// paddedMemory returns a memory whose proof has exactly this size, because of invented conditions.
func paddedMemory(agent *fsmtest.Sender, text string, size int) *pci.Envelope {
	cleared := []any{""}
	for {
		env := agent.Sign(action.MemoryStore, note("person", text, "cleared", cleared), "")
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

func TestForgottenMemoriesLeaveLittleState(t *testing.T) {
	const memories, besideProofMax = 20, 2 << 10
	r := newRig(t, fsmtest.New(1, 3, fsmtest.ShortHistory))
	eve := r.registered("eve")
	before := r.stateBytes()
	if rec := r.want(pci.RejectSchema, paddedMemory(eve, "large", fsm.MemoryProofBytesMax+1)); rec.HasEntry {
		t.Error("a memory that is too large has an entry")
	}

	for i := range memories {
		rec := r.want(pci.Success, paddedMemory(eve, fmt.Sprint(i), fsm.MemoryProofBytesMax))
		r.want(pci.Success, forget(eve, fmt.Sprintf("%x", rec.Digest)))
	}
	r.revokeAgent("eve")
	r.workDays(10)

	if each := (r.stateBytes() - before) / memories; each > fsm.MemoryProofBytesMax+besideProofMax {
		t.Errorf("each forgotten memory keeps %d bytes in the state, want at most %d",
			each, fsm.MemoryProofBytesMax+besideProofMax)
	}
}

func TestTheLargestMemoryIsAccepted(t *testing.T) {
	r := newRig(t, fsmtest.New(1, 3))
	agent := r.registered(strings.Repeat("é", pci.AgentIDBytesMax/2))
	scope := memory.ProjectPrefix + strings.Repeat("p", memory.NameBytesMax)
	var sources []any
	for i := range memory.SourcesMax {
		sources = append(sources, fmt.Sprintf("%064x", i))
	}

	first := r.remember(agent, scope, "first")
	r.remember(agent, scope, "second", "sources", sources, "replaces", first, "until", r.now+oneDay)
}

// leaveOneRecord counts so many lasting records for a party that only one more fits.
func (r *rig) leaveOneRecord(party []byte) {
	r.t.Helper()
	count, err := cbor.Marshal(fsm.LastingRecordsMax - 1)
	if err == nil {
		err = r.st.Commit([]store.Write{{Key: append([]byte("Slasting/"), party...), Value: count}})
	}
	if err != nil {
		r.t.Fatal(err)
	}
	r.open()
}

// uncheckedGatehouse is for [rig.leaveOneRecord], after which the state does not follow from the ledger.
func uncheckedGatehouse(t *testing.T) *gatehouse {
	t.Helper()
	return &gatehouse{rig: newRig(t, fsmtest.New(1, 3))}
}

func TestLastingRecordsAreLimited(t *testing.T) {
	const full = "too-many-lasting-records"
	byOperator := map[string]func(h *gatehouse, name string) *pci.Envelope{
		"agents": func(h *gatehouse, name string) *pci.Envelope {
			return h.byOperator(action.AgentRegister, register(name, hexKey(name), "owner"))
		},
		"erasures": func(h *gatehouse, name string) *pci.Envelope {
			return h.byOperator(action.AttachmentErase, map[string]any{"region": "a", "attachments": []any{hexKey(name)}})
		},
		"voters": func(h *gatehouse, name string) *pci.Envelope {
			return h.byOperator(action.RegionVoter, map[string]any{"region": "a", "op": "add", "name": name, "node": hexKey(name)})
		},
		"children": func(h *gatehouse, name string) *pci.Envelope {
			return h.registration(name, fsmtest.NewChild(name, 1).Document)
		},
		"invitations": func(h *gatehouse, name string) *pci.Envelope {
			return h.invites(grant.Invite{Name: name, Role: grant.ReadReplica})
		},
		"keys": func(h *gatehouse, name string) *pci.Envelope {
			return h.adds(grant.Item{Name: name, Kind: grant.KindKey, Role: grant.ReadReplica, Key: publicKey(name)})
		},
	}
	for kind, adds := range byOperator {
		t.Run(kind, func(t *testing.T) {
			h := uncheckedGatehouse(t)
			h.registered("stolen")
			operator := h.operator().Key.Public()
			h.leaveOneRecord(operator[:])
			h.want(pci.Success, adds(h, "last"))
			h.refusedAs(full, withEntry, adds(h, "beyond"))
			h.revokeAgent("stolen")
		})
	}

	t.Run("holders", func(t *testing.T) {
		h := uncheckedGatehouse(t)
		h.replicas("first")
		line := publicKey("line-pods")
		h.leaveOneRecord(line[:])
		h.want(pci.Success, h.joins("pods", grant.Agent, "last"))
		h.refusedAs(full, withoutEntry, h.joins("pods", grant.Agent, "beyond"))
	})

	t.Run("agents that register themselves", func(t *testing.T) {
		r := newRig(t, fsmtest.New(1, 3, fsmtest.OpenRegistration))
		r.leaveOneRecord(nil)
		last := r.fed.Agent("last", r.now)
		r.want(pci.Success, last.Sign(action.SessionOpen, open("s1"), ""))
		r.refusedAs(full, withEntry, r.fed.Agent("beyond", r.now).Sign(action.SessionOpen, open("s2"), ""))
		r.want(pci.Success, last.Sign(action.SessionOpen, open("s3"), ""))
		r.registered("by-an-operator")
	})
}

// The largest envelope meets the largest analysis that it allows, the most rules on trial, and the most labels.
func TestEveryEntryCanBeParsed(t *testing.T) {
	var trials string
	for i := range 32 {
		trials += fmt.Sprintf("- {name: %s%02d, deny: {tool: refund}, trial: true}\n", strings.Repeat("t", 62), i)
	}
	asks := "- {name: " + strings.Repeat("a", 64) + ", ask: {does: run}, above: {limit: 1, per: day, sum: amount}}\n"
	h := newGatehouse(t, withLayer(trials+asks))
	h.accepted(h.setsRules(trials))
	h.admit(grant.Workstation, "one")

	var labels []any
	for i := range 65 {
		labels = append(labels, fmt.Sprintf("%s%02d", strings.Repeat("l", 30), i))
	}
	effects := []any{map[string]any{"does": "run", "what": "code", "where": "project", "labels": labels}}
	step := func(padding int) *pci.Envelope {
		return h.refunds("one", 900, "effects", effects, "approval", "click", "input", strings.Repeat("x", padding))
	}

	analysis := &outcome.Analysis{Held: slices.Repeat([]string{strings.Repeat("c", 94)}, 10)}
	got := h.analyzed(step(pci.EnvelopeBytesMax-len(step(0).Canonical())), analysis)
	wantAccepted(t, got)

	text, err := h.view().EntryText(got.Index)
	if err == nil {
		_, err = entry.Parse(text)
	}
	if err != nil || len(text) <= pci.EnvelopeBytesMax+8<<10 {
		t.Errorf("an entry of %d bytes gives %v, want a valid one with an outcome of more than 8 KiB", len(text), err)
	}
}
