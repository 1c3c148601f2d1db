package approval

import (
	"encoding/hex"
	"encoding/json"
	"errors"
	"slices"
	"time"

	"github.com/bizra/bizra/fsm/detached"
	"github.com/bizra/bizra/fsm/memory"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/service/calltext"
	"github.com/bizra/bizra/service/homefile"
	"github.com/bizra/bizra/service/settings"
	"github.com/bizra/bizra/service/store"
)

// A memory waits for a person as a call does. Its call id is the one that the region derives from the proof.

// toolMemory names a waiting memory. It is not the name of any tool, because it has a space.
const toolMemory = "store memory"

// heldMemory is the input of a waiting memory.
type heldMemory struct {
	Scope    string    `json:"scope"`
	Text     string    `json:"text"`
	Replaces string    `json:"replaces,omitempty"`
	Sources  []string  `json:"sources,omitempty"`
	Until    time.Time `json:"until,omitzero"`
}

// memoryIn returns the memory of a request, with its salted text. ok is false unless the input shows a memory and
// nothing else.
func (m *Manager) memoryIn(req *Request) (held heldMemory, text detached.Text, ok bool) {
	if req.Tool != toolMemory || json.Unmarshal(req.Text, &held) != nil {
		return held, text, false
	}

	text.Text = held.Text
	salt := m.settings.Keyed("memory-salt", req.ID+req.At)
	_, _ = hex.Decode(text.Salt[:], []byte(salt)) // it is hexadecimal

	input, err := pci.Parse(homefile.Marshal(held), pci.Limits{BytesMax: calltext.InputBytesMax})
	return held, text, err == nil && input == req.Input && slices.Equal(req.Effects, memory.Effects(held.Scope))
}

// memoryCall returns the call id of a waiting memory, or "".
func (m *Manager) memoryCall(req *Request) string {
	held, text, ok := m.memoryIn(req)
	if !ok {
		return ""
	}

	action := memory.Store{Scope: held.Scope, Text: text.Sum(), Replaces: held.Replaces, Sources: held.Sources}
	if !held.Until.IsZero() {
		action.Until = held.Until.UnixMilli()
	}
	return action.Call()
}

// MemoryRequest returns the request for a note: the one that waits, or a new one that is not stored. It gives the note
// the request's salt, expiry and approval.
func (m *Manager) MemoryRequest(agent, folder string, note *client.Note) (req *Request, err error) {
	wanted := heldMemory{Scope: note.Scope, Text: note.Text, Replaces: note.Replaces, Sources: note.Sources}
	wanted.Until = note.Until.UTC().Truncate(time.Second)
	req = &Request{
		ID:      store.NewID(),
		At:      store.TimeText(time.Now()),
		AgentID: m.settings.AgentID(agent),
		Project: settings.ProjectOf(folder),
		Folder:  folder,
		Tool:    toolMemory,
		Text:    homefile.Marshal(wanted),
		Effects: memory.Effects(note.Scope),
	}
	if req.Input, err = pci.Parse(req.Text, pci.Limits{BytesMax: calltext.InputBytesMax}); err != nil {
		return nil, err
	}
	req.Call = m.CallID(req)

	for _, other := range m.WaitingCalls() {
		held, _, isMemory := m.memoryIn(other)
		isSame := isMemory && other.AgentID == req.AgentID && held.says(&wanted)
		if isSame && !other.over() && !other.Ending && !req.Approved() {
			req = other
		}
	}

	held, text, _ := m.memoryIn(req)
	note.Salt = text.Salt
	note.Until = held.Until
	if req.Approved() {
		note.Approval = req.Call
	}
	return req, nil
}

// says reports whether two memories are the same. Their expiry may differ, because a command computes it anew.
func (h *heldMemory) says(other *heldMemory) bool {
	return h.Scope == other.Scope && h.Text == other.Text &&
		h.Replaces == other.Replaces && slices.Equal(h.Sources, other.Sources)
}

// DropMemoryRequests deletes the waiting memories with a text.
func (m *Manager) DropMemoryRequests(text string) (err error) {
	for _, req := range m.WaitingCalls() {
		if held, _, ok := m.memoryIn(req); ok && held.Text == text {
			err = errors.Join(err, m.DropRequest(req))
		}
	}
	return err
}
