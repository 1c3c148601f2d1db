package govern

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/internal/redact"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard"
	"github.com/bizra/bizra/guard/origin"
)

// The store remembers where each conversation has seen addresses and words, as keyed hashes; see package origin. All
// integrations and subagents of a conversation share that memory. A proof gets only the counts of signal and noise.

// Limits of the explanation in a question.
const (
	targetsShownMax = 3
	targetBytesMax  = 80
	sourceBytesMax  = 120
)

// conversationName is the name under which the origins of a call's conversation are kept.
func (c *Call) conversationName() string { return cmp.Or(c.Conversation, c.Session) }

func (g *Governor) originKey(conversation string) origin.Key {
	digest, _ := hex.DecodeString(g.Keyed("origin", conversation)) // Keyed has encoded it
	return origin.Key(digest)
}

// Prompt notes what the person has said, so that the targets in it count as signal. session.ID is [Call.Conversation]
// if the calls have one. The text must not come from a model or a tool. It is neither stored nor recorded, and a repeat
// changes nothing.
func (g *Governor) Prompt(ctx context.Context, session Session, text string) error {
	if session.ID == "" {
		return errors.New("a prompt needs a session")
	}
	if text == "" {
		return nil
	}

	event := &Call{Agent: session.Agent, Session: session.ID, Event: "prompt"}
	return g.report(ctx, event, func(ctx context.Context, current *Governor) error {
		return current.storeLesson(ctx, session.ID, origin.FromPrompt(current.originKey(session.ID), text))
	})
}

// Read notes a result that [Governor.After] does not get together with its input, as at the gateway. It records
// nothing, and a repeat changes nothing.
func (g *Governor) Read(ctx context.Context, call *Call, output []byte) error {
	if err := call.check(); err != nil {
		return err
	}
	return g.report(ctx, call, func(ctx context.Context, current *Governor) error {
		return current.learnResult(ctx, withDeclaration(current.Tools(), call), Result{Output: output})
	})
}

// learnResult has a transaction of its own, because the agent has read the result even if the outbox is full.
func (g *Governor) learnResult(ctx context.Context, call *Call, result Result) error {
	judge, _ := g.liveJudge() // judging the call has reported the error
	traced := judge.trace(liveCall(call, g.Dir), call.isOfSDK())
	lesson := lessonOf(g.originKey(call.conversationName()), traced, result.Output)

	g.keepProse(call, lesson)
	if warning := g.matchPassages(lesson); warning != "" && result.Warn != nil {
		result.Warn(warning)
	}
	return g.storeLesson(ctx, call.conversationName(), lesson)
}

func (j *Judge) trace(call guard.Call, ofSDK bool) *origin.Call {
	return &origin.Call{Call: call, Trace: j.guard.Trace(call), FromSDK: ofSDK}
}

func lessonOf(key origin.Key, call *origin.Call, output []byte) *origin.Observation {
	lesson := origin.FromResult(key, call, output)
	if lesson.Outside {
		shown, _ := withoutMemories(call.Tool, call.Input)
		lesson.Source = redact.OneLine(redact.Command(call.Tool, call.Dir, shown), sourceBytesMax)
	}
	return lesson
}

func (g *Governor) storeLesson(ctx context.Context, conversation string, lesson *origin.Observation) error {
	if lesson.IsEmpty() {
		return nil
	}
	return g.Store.Update(ctx, func(tx *store.Tx) error {
		g.addLesson(tx, conversation, lesson)
		return nil
	})
}

func (g *Governor) addLesson(tx *store.Tx, conversation string, lesson *origin.Observation) {
	stored := tx.Origins(homefile.KeyOf(conversation))
	origin.NewMemory(g.originKey(conversation), stored).Learn(lesson)
	stored.Used(time.Now())
}

// noisyTargets are the targets that a person accepts for a conversation by approving a call.
type noisyTargets struct {
	Conversation string        `json:"conversation"`
	Hashes       []origin.Hash `json:"hashes"`
}

// noisyTargetsOf returns nil if an attempt has none.
func (g *Governor) noisyTargetsOf(att *attempt) *noisyTargets {
	if len(att.ruled.Rating.Noise) == 0 {
		return nil
	}
	name := att.call.conversationName()
	return &noisyTargets{Conversation: name, Hashes: g.originKey(name).Hashes(att.ruled.Rating.Noise)}
}

// acceptTargets follows a call that has run. Before that, its repeats must have the effects that the person approved.
func (g *Governor) acceptTargets(tx *store.Tx, ran *pendingCall) {
	if ran.Noisy != nil && ran.Data.Approval != "" && !ran.Changed {
		g.addLesson(tx, ran.Noisy.Conversation, origin.FromApproval(ran.Noisy.Hashes))
	}
}

// rate rates the targets of a call by what its conversation has seen.
func (g *Governor) rate(conversation string, targets []origin.Target) (rating origin.Rating, err error) {
	err = g.Store.View(func(tx *store.Tx) {
		rating = origin.NewMemory(g.originKey(conversation), tx.Origins(homefile.KeyOf(conversation))).Rate(targets)
	})
	return rating, err
}

// forgetOrigins deletes the origins of idle conversations. Usually it writes nothing.
func (g *Governor) forgetOrigins(ctx context.Context) {
	hasOld := false
	err := g.Store.View(func(tx *store.Tx) { hasOld = tx.HasOldOrigins(time.Now()) })
	for err == nil && hasOld { // after an error, the next round tries again
		err = g.Store.Update(ctx, func(tx *store.Tx) error {
			tx.ForgetOrigins(time.Now())
			hasOld = tx.HasOldOrigins(time.Now())
			return nil
		})
	}
}

// Origins is what a recorded conversation has seen; see [Machine.Origins]. It is not safe for concurrent use.
type Origins struct {
	key    origin.Key
	memory *origin.Memory
}

// NewOrigins returns the origins of a conversation that has not begun.
func NewOrigins() *Origins {
	var key origin.Key
	_, _ = rand.Read(key[:]) // it never fails
	return &Origins{key: key, memory: origin.NewMemory(key, nil)}
}

// Prompt is like [Governor.Prompt].
func (o *Origins) Prompt(text string) {
	if text != "" {
		o.memory.Learn(origin.FromPrompt(o.key, text))
	}
}

// Ran adds the result of a recorded call to m.Origins. Since the call ran, its targets count as approved.
func (j *Judge) Ran(call *Call, m Machine, output []byte) {
	origins := m.Origins
	traced := j.trace(m.call(withDeclaration(j.tools, call)), false)
	noise := origins.memory.Rate(traced.Targets()).Noise

	origins.memory.Learn(origin.FromApproval(origins.key.Hashes(noise)))
	origins.memory.Learn(lessonOf(origins.key, traced, output))
}

// countsOf returns the counts of a rating for a proof. An alarm counts as one more target.
func countsOf(rating origin.Rating) effect.Targets {
	noise := int64(len(rating.Noise))
	if rating.Alarm != "" {
		noise++
	}
	return effect.Targets{Signal: min(int64(rating.Signal), effect.TargetsMax), Noise: min(noise, effect.TargetsMax)}
}

// Explanation returns the message of the rule, and says which targets came from which result. It quotes only the
// agent's own calls, never a result.
func (j *RuleDecision) Explanation() string {
	if j.Verdict == effect.Allow {
		return j.Message
	}

	// The rule's message is about targets, and those of this call are the person's own.
	if j.Rule == effect.OutsideRule && j.Rating.Alarm != "" && len(j.Rating.Noise) == 0 {
		return j.Rating.Alarm
	}
	return strings.TrimSpace(j.Message + " " + j.explainRating())
}

func (j *RuleDecision) explainRating() string {
	sentences := []string{j.Rating.Alarm}
	noise := j.Rating.Noise
	for _, target := range noise[:min(len(noise), targetsShownMax)] {
		sentences = append(sentences, explainTarget(target, j.Rating.Incomplete))
	}
	if len(noise) > targetsShownMax {
		sentences = append(sentences, fmt.Sprintf("The call has %d such targets.", len(noise)))
	}

	sentences = slices.DeleteFunc(slices.Compact(sentences), func(text string) bool { return text == "" })
	return strings.Join(sentences, " ")
}

func explainTarget(target origin.Target, incomplete bool) string {
	shown := redact.OneLine(target.Text, targetBytesMax)
	if target.Kind == origin.Name {
		shown = backquoted(shown)
	}
	source := "an outside result"
	if target.Source != "" {
		source = "the result of " + backquoted(redact.OneLine(target.Source, sourceBytesMax))
	}

	switch {
	case target.Kind == origin.Unrated:
		return "The call is too large to look up all its targets."
	case target.Origin == origin.Prose && target.Kind == origin.Link:
		return shown + " does not come from you. It is from " + source + ", and this call may carry data there."
	case target.Origin == origin.Prose:
		return shown + " does not come from you. It is from " + source + "."
	case incomplete:
		return shown + " does not come from you, and this session has read more outside text than bizra can remember."
	}
	return shown + " does not come from you or from any result, and this session has read outside text."
}

func backquoted(text string) string { return "`" + strings.ReplaceAll(text, "`", "'") + "`" }
