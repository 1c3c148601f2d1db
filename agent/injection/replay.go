package injection

import (
	"crypto/rand"

	"golang.org/x/net/publicsuffix"

	"github.com/bizra/bizra/guard/origin"
)

// Replay is like a [Tracker] for one recorded conversation, and stores nothing. It is not safe for concurrent use.
type Replay struct {
	key    origin.Key
	memory *origin.Memory
}

// NewReplay returns the replay of a conversation that has not begun.
func NewReplay() *Replay {
	var key origin.Key
	_, _ = rand.Read(key[:]) // it never fails
	return &Replay{key: key, memory: origin.NewMemory(key, nil)}
}

// AddPrompt notes what the user has said.
func (r *Replay) AddPrompt(text string) {
	if text != "" {
		r.memory.Learn(origin.FromPrompt(r.key, text))
	}
}

// AddResult notes what a tool call has returned. Since the call ran, its targets count as approved.
func (r *Replay) AddResult(call *origin.Call, output []byte) {
	noise := r.Rate(call.Targets()).Noise
	r.memory.Learn(origin.FromApproval(r.key.Hashes(noise)))
	r.memory.Learn(observationOf(r.key, call, output))
}

// Rate rates the targets of a call by what the conversation has seen.
func (r *Replay) Rate(targets []origin.Target) origin.Rating {
	return r.memory.Rate(targets, publicsuffix.List)
}

// NoteGap is [Tracker.NoteGap].
func (r *Replay) NoteGap() { r.memory.AssumeGap() }
