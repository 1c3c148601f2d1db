package injection

import (
	"context"

	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/guard/origin"
)

// History collects what a conversation has seen before it got its name, as a fork has. It needs no access to the store,
// so other calls do not wait for a long one. It is not safe for concurrent use.
type History struct {
	tracker      *Tracker
	conversation string
	key          origin.Key
	memory       *origin.Memory
	isExpected   bool
	hasText      bool
}

// ExpectHistory notes that a conversation continues an earlier one. If its [History] is then empty, it has a gap.
func (t *Tracker) ExpectHistory(ctx context.Context, conversation string) error {
	return t.updateMemory(ctx, conversation, (*origin.Memory).ExpectHistory)
}

// NewHistory returns an empty history for a conversation, or nil if one was stored before.
func (t *Tracker) NewHistory(conversation string) (*History, error) {
	var state origin.History
	err := t.home.Store.View(func(tx *store.Tx) { state = memoryOf(tx, t.home.Settings, conversation).History() })
	if err != nil || state == origin.HistoryLearned {
		return nil, err
	}

	key := originKey(t.home.Settings, conversation)
	return &History{
		tracker:      t,
		conversation: conversation,
		key:          key,
		memory:       origin.NewMemory(key, nil),
		isExpected:   state == origin.HistoryExpected,
	}, nil
}

// AddPrompt is [Tracker.AddPrompt] for the past.
func (h *History) AddPrompt(text string) {
	h.hasText = true
	h.memory.Learn(origin.FromPrompt(h.key, text))
}

// AddResult is [Tracker.AddResult] for the past. Unlike [Replay.AddResult], it approves nothing, because a call that
// was denied has a result too.
func (h *History) AddResult(call *origin.Call, output []byte) {
	h.hasText = true
	observation := observationOf(h.key, call, output)
	h.tracker.keepProse(h.conversation, observation)
	h.tracker.matchPassages(observation)
	h.memory.Learn(observation)
}

// Store adds the history to its conversation. If it is not complete, the conversation has a gap.
func (h *History) Store(ctx context.Context, complete bool) error {
	switch {
	case !complete, h.isExpected && !h.hasText:
		h.memory.AssumeGap()
	case !h.hasText:
		return nil // the agent may not have written its transcript yet
	}

	return h.tracker.updateMemory(ctx, h.conversation, func(memory *origin.Memory) {
		if memory.History() != origin.HistoryLearned { // a parallel call may have been faster
			memory.Inherit(h.memory)
		}
	})
}
