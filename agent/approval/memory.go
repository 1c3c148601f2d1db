package approval

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"time"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/internal/redact"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/memory"
	"github.com/bizra/bizra/sdk/go/client"
)

// A memory that requires approval is held like a tool call. Its call ID is the one that the region derives from the
// proof.

// toolMemory is the tool name in the request for a memory. No real tool has it, because it contains a space.
const toolMemory = "store memory"

// heldMemory is the input in the request for a memory.
type heldMemory struct {
	Scope    string    `json:"scope"`
	Text     string    `json:"text"`
	Replaces string    `json:"replaces,omitempty"`
	Sources  []string  `json:"sources,omitempty"`
	Until    time.Time `json:"until,omitzero"`
}

// parseMemory returns the memory that a request is for, and its salted text. ok is false unless the request's input and
// effects are exactly those of that memory.
func (m *Manager) parseMemory(req *Request) (held heldMemory, text attachment.Attachment, ok bool) {
	if req.Tool != toolMemory || json.Unmarshal(req.Text, &held) != nil {
		return held, text, false
	}

	text.Text = held.Text
	text.Salt = m.settings.CallSalt(req.Input.AppendCanonical([]byte(toolMemory + req.At)))

	input, err := pci.Parse(homefile.Marshal(held), pci.Limits{BytesMax: redact.InputBytesMax})
	return held, text, err == nil && input == req.Input && slices.Equal(req.Effects, memory.Effects(held.Scope))
}

// memoryCallID returns the call ID of the request for a memory, or "" for any other request.
func (m *Manager) memoryCallID(req *Request) string {
	held, text, ok := m.parseMemory(req)
	if !ok {
		return ""
	}

	action := memory.Store{Scope: held.Scope, Text: text.Sum(), Replaces: held.Replaces, Sources: held.Sources}
	if !held.Until.IsZero() {
		action.Until = held.Until.UnixMilli()
	}
	return action.Call()
}

// memoryIDLifetime is how long retries of a note get the same call ID. It covers a day of waiting and a day of
// rejection.
const memoryIDLifetime = 48 * time.Hour

// firstAttempt holds the inputs of a memory's call ID that would otherwise differ in each attempt.
type firstAttempt struct{ At, Until time.Time }

// firstAttemptKey returns the store key of a memory's [firstAttempt].
func (m *Manager) firstAttemptKey(agentID string, held heldMemory) string {
	held.Until = time.Time{} // each run of a command computes another expiry
	return m.settings.KeyedDigest("memory", agentID+string(homefile.Marshal(held)))
}

// MemoryRequest returns the approval request for a note, and sets the note's salt and expiry to match. It stores
// nothing.
func (m *Manager) MemoryRequest(agent, dir string, note *client.Note) (*Request, error) {
	agentID := m.settings.AgentID(agent)
	held := heldMemory{Scope: note.Scope, Text: note.Text, Replaces: note.Replaces, Sources: note.Sources}

	// A retry reuses the times of the first attempt, so that it gets the same call ID.
	var first firstAttempt
	_ = m.store.View(func(tx *store.Tx) { // without the store, this is a first attempt
		_ = json.Unmarshal([]byte(tx.Response(m.firstAttemptKey(agentID, held)).Summary), &first)
	})
	hasExpired := !first.Until.IsZero() && time.Now().After(first.Until)
	if time.Since(first.At) > memoryIDLifetime || hasExpired {
		first = firstAttempt{At: time.Now(), Until: note.Until.UTC().Truncate(time.Second)}
	}
	held.Until = first.Until

	text := homefile.Marshal(held)
	input, err := pci.Parse(text, pci.Limits{BytesMax: redact.InputBytesMax})
	if err != nil {
		return nil, err
	}

	req := &Request{
		At:      first.At.UTC().Format(time.RFC3339Nano),
		AgentID: agentID,
		Project: settings.ProjectOf(dir),
		Dir:     dir,
		Tool:    toolMemory,
		Input:   input,
		Text:    text,
		Effects: memory.Effects(note.Scope),
	}
	m.Identify(req)

	_, salted, _ := m.parseMemory(req)
	note.Salt = salted.Salt
	note.Until = held.Until
	return req, nil
}

// SetMemoryPending sets whether [Manager.MemoryRequest] returns this request again for the same note. Clear it once the
// note is stored, because the region accepts an attachment with the same salt only once.
func (m *Manager) SetMemoryPending(ctx context.Context, req *Request, isPending bool) error {
	held, _, _ := m.parseMemory(req)

	var first firstAttempt
	if isPending {
		first.At, _ = time.Parse(time.RFC3339Nano, req.At) // MemoryRequest wrote it
		first.Until = held.Until
	}
	return m.store.Update(ctx, func(tx *store.Tx) error {
		key := m.firstAttemptKey(req.AgentID, held)
		if isPending || tx.Response(key).Summary != "" {
			tx.PutResponse(key, store.Response{Summary: string(homefile.Marshal(first))})
		}
		return nil
	})
}

// DeleteMemoryRequests deletes the local copies of the requests for memories with this text.
func (m *Manager) DeleteMemoryRequests(text string) (err error) {
	for _, req := range m.PendingCalls() {
		if held, _, ok := m.parseMemory(req); ok && held.Text == text {
			err = errors.Join(err, m.DeleteCopy(req))
		}
	}
	return err
}
