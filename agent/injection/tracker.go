package injection

import (
	"context"
	"encoding/hex"
	"time"

	"golang.org/x/net/publicsuffix"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/internal/redact"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/guard/origin"
)

// The store remembers where each conversation has seen addresses and words, as keyed hashes; see package origin. All
// integrations and subagents of a conversation share that memory. A proof gets only the counts of signal and noise.

// Tracker tracks the untrusted input of a home's conversations. It is safe for concurrent use.
type Tracker struct {
	home     *homedir.Home
	recent   *Recent
	passages *matcher
	gaps     *gaps
}

// NewTracker returns the tracker of a home. A process needs only one.
func NewTracker(home *homedir.Home) *Tracker {
	return &Tracker{home: home, recent: &Recent{}, passages: &matcher{}, gaps: &gaps{}}
}

// WithSettings returns the same tracker under other settings of its home.
func (t *Tracker) WithSettings(current *homedir.Home) *Tracker {
	return &Tracker{home: current, recent: t.recent, passages: t.passages, gaps: t.gaps}
}

func originKey(active *settings.Settings, conversation string) origin.Key {
	digest, _ := hex.DecodeString(active.KeyedDigest("origin", conversation)) // Keyed has encoded it
	return origin.Key(digest)
}

// AddPrompt notes what the user has said, so that the targets in it count as signal. It does not store the text.
func (t *Tracker) AddPrompt(ctx context.Context, conversation, text string) error {
	return t.storeObservation(ctx, conversation, origin.FromPrompt(originKey(t.home.Settings, conversation), text))
}

// AddResult notes what a tool call has returned. If that has a reported passage, it returns a warning for the agent and
// its user, also with an error.
//
// It has a transaction of its own, because the agent has read the result even if the outbox is full. If that fails too,
// the conversation has a gap; see [Tracker.NoteGap].
func (t *Tracker) AddResult(
	ctx context.Context, conversation string, call *origin.Call, output []byte,
) (warning string, err error) {
	observation := observationOf(originKey(t.home.Settings, conversation), call, output)
	t.keepProse(conversation, observation)
	warning = t.matchPassages(observation)
	return warning, t.storeObservation(ctx, conversation, observation)
}

func observationOf(key origin.Key, call *origin.Call, output []byte) *origin.Observation {
	observation := origin.FromResult(key, call, output)
	if observation.IsUntrusted() && !observation.IsEmpty() {
		shown, _ := redact.WithoutMemories(call.Tool, call.Input)
		observation.Source = redact.OneLine(redact.Command(call.Tool, call.Dir, shown), policy.SourceBytesMax)
	}
	return observation
}

func (t *Tracker) storeObservation(ctx context.Context, conversation string, observation *origin.Observation) error {
	if observation.IsEmpty() {
		return nil
	}
	return t.updateMemory(ctx, conversation, func(memory *origin.Memory) { memory.Learn(observation) })
}

// updateMemory changes the memory of a conversation. If that fails, the conversation has a gap.
func (t *Tracker) updateMemory(ctx context.Context, conversation string, do func(*origin.Memory)) error {
	err := t.home.Store.Update(ctx, func(tx *store.Tx) error {
		editMemory(tx, t.home.Settings, conversation, do)
		return nil
	})
	if err != nil {
		t.NoteGap(conversation)
	}
	return err
}

func editMemory(tx *store.Tx, active *settings.Settings, conversation string, do func(*origin.Memory)) {
	do(memoryOf(tx, active, conversation))
	tx.Origins(homefile.KeyOf(conversation)).MarkUsed(time.Now())
}

func memoryOf(tx *store.Tx, active *settings.Settings, conversation string) *origin.Memory {
	stored := tx.Origins(homefile.KeyOf(conversation))
	memory := origin.NewMemory(originKey(active, conversation), stored)
	if stored.WasEvicted() {
		memory.AssumeGap()
	}
	return memory
}

// Rate rates the targets of a call by what its conversation has seen.
func (t *Tracker) Rate(conversation string, targets []origin.Target) (rating origin.Rating, err error) {
	// This comes first, because a gap moves into the store before its note is removed.
	hasGap := t.hasGap(conversation)
	err = t.home.Store.View(func(tx *store.Tx) {
		memory := memoryOf(tx, t.home.Settings, conversation)
		if hasGap {
			memory.AssumeGap()
		}
		rating = memory.Rate(targets, publicsuffix.List)
	})
	return rating, err
}

// ForgetIdle deletes the origins of idle conversations. Usually it writes nothing.
func (t *Tracker) ForgetIdle(ctx context.Context) {
	t.storeGaps(ctx)

	hasOld := false
	err := t.home.Store.View(func(tx *store.Tx) { hasOld = tx.HasOldOrigins(time.Now()) })
	for err == nil && hasOld && ctx.Err() == nil { // after an error, the next round tries again
		err = t.home.Store.Update(ctx, func(tx *store.Tx) error {
			tx.ForgetOrigins(time.Now())
			hasOld = tx.HasOldOrigins(time.Now())
			return nil
		})
	}
}

// NoisyTargets are the targets that a person accepts for a conversation by approving a call.
type NoisyTargets struct {
	Conversation string        `json:"conversation"`
	Hashes       []origin.Hash `json:"hashes"`
}

// NoisyTargetsIn returns the noise of a rating, or nil if it has none.
func NoisyTargetsIn(active *settings.Settings, conversation string, rating *origin.Rating) *NoisyTargets {
	if len(rating.Noise) == 0 {
		return nil
	}
	return &NoisyTargets{Conversation: conversation, Hashes: originKey(active, conversation).Hashes(rating.Noise)}
}

// Accept makes the targets count as signal from now on.
func (n *NoisyTargets) Accept(tx *store.Tx, active *settings.Settings) {
	editMemory(tx, active, n.Conversation, func(memory *origin.Memory) { memory.Learn(origin.FromApproval(n.Hashes)) })
}
