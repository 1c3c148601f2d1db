package integration_test

import (
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/internal/governtest"
	"github.com/bizra/bizra/agent/outbox"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/sdk/wire/describe"
	"github.com/bizra/bizra/test/kit/check"
)

func TestKeyedCall_RepeatRequiresApproval(t *testing.T) {
	endings := map[string]func(*governtest.Home, *policy.Call) error{
		"it still runs": func(*governtest.Home, *policy.Call) error { return nil },
		"it succeeded": func(home *governtest.Home, call *policy.Call) error {
			return home.After(t.Context(), call, govern.Result{})
		},
		"it has no result": func(home *governtest.Home, call *policy.Call) error {
			return home.End(t.Context(), record.Session{Agent: call.Agent, ID: call.Session})
		},
	}

	region := startRegionWithRules(t, asksLarge)
	for name, end := range endings {
		first, second := region.newContainer(), region.newContainer()
		call := keyedRefund(t, name, 20)
		governtest.WantVerdict(t, first, name, call, effect.Allow)
		check.NoError(t, end(first, call))
		governtest.Flush(t, first)

		id := wantHeld(t, second, keyedRefund(t, name, 20), earlierMayRun)
		if text, err := region.findRequest(second, id).Details(); err != nil || text.Repeats != call.Key {
			t.Errorf("%s: the approver reads %+v (%v), want a repeat of %s", name, text, err, call.Key)
		}
		governtest.RunCall(t, second, keyedRefund(t, name+", a later step", 20))

		// An approval is for one repeat, even if it lasts an hour. A failure does not undo the first attempt.
		region.approve(second, id)
		repeat := keyedRefund(t, name, 20)
		governtest.WantVerdict(t, second, "an approved repeat", repeat, effect.Allow)
		check.NoError(t, second.After(t.Context(), repeat, govern.Result{Failed: true}))
		wantHeld(t, second, keyedRefund(t, name, 20), earlierMayRun)
	}
}

func TestKeyedCall_EarlierApprovalCoversNoRepeat(t *testing.T) {
	region := startRegionWithRules(t, asksLarge)
	home := region.newContainer()
	region.approve(home, wantHeld(t, home, keyedRefund(t, "1", 900), ""))
	governtest.RunCall(t, home, keyedRefund(t, "1", 900))

	repeat := keyedRefund(t, "1", 900)
	repeat.CheckOnly = true
	wantHeld(t, home, repeat, earlierMayRun)
}

func TestKeyedCall_RepeatIsListedBesideRuleOfRegion(t *testing.T) {
	region := startRegionWithRules(t, asksLarge)
	home := region.newContainer()
	region.approve(home, wantHeld(t, home, keyedRefund(t, "1", 900), ""))
	governtest.RunCall(t, home, keyedRefund(t, "1", 900))
	wantHeld(t, home, keyedRefund(t, "1", 900), earlierMayRun)
	governtest.Flush(t, home)

	ctx := client.AwaitIndex(t.Context(), func(wire.IndexLag) {})
	list, err := region.client.Calls("").List(ctx, wire.CallQuery{Verdict: string(outcome.Held)})
	check.NoError(t, err)

	var got []string
	for i := range list.Calls {
		got = append(got, describe.RulesOf(&list.Calls[i]))
	}
	if want := []string{"large, repeat (claimed)", "large"}; !slices.Equal(got, want) {
		t.Errorf("the held calls have the rules %q, want %q", got, want)
	}
}

func TestKeyedCall_RepeatIsHeldOnWorkstation(t *testing.T) {
	region := startRegionWithRules(t, asksLarge)
	home := region.newWorkstation()
	governtest.RunCall(t, home, keyedRefund(t, "1", 20))
	wantHeld(t, home, keyedRefund(t, "1", 20), earlierMayRun)

	governtest.Flush(t, home)
	region.wantLogAgrees(home)
}

func TestKeyedCall_IsRetriedAfterFailures(t *testing.T) {
	region := startRegionWithRules(t, asksLarge)
	home := region.newContainer()
	for range outbox.AttemptsMax {
		call := keyedRefund(t, "1", 20)
		governtest.WantVerdict(t, home, "an attempt after a failure", call, effect.Allow)
		check.NoError(t, home.After(t.Context(), call, govern.Result{Failed: true}))
	}

	got := home.Before(t.Context(), keyedRefund(t, "1", 20))
	if got.Verdict != effect.Deny || got.Retryable || !strings.Contains(got.Message(), "limit of 32 attempts") {
		t.Errorf("the attempt beyond the limit gets %+v, want a final denial", got)
	}
}

func TestKeyedCall_IsRetriedIfItWasBlocked(t *testing.T) {
	region := startRegionWithRules(t, asksLarge)
	network := &lossyNetwork{}
	home := region.newContainerThrough(network)

	network.losesReceipts.Store(true)
	wantRetryable(t, home, keyedRefund(t, "1", 20), "did not run")
	network.losesReceipts.Store(false)
	governtest.Flush(t, home)

	governtest.RunCall(t, region.newContainer(), keyedRefund(t, "1", 20))
}

func TestKeyedCall_RunsOnOneOfManyInstances(t *testing.T) {
	region := startRegionWithRules(t, asksLarge)
	decisions := make([]govern.Decision, 8)
	start := make(chan struct{})

	var instances sync.WaitGroup
	for i := range decisions {
		home, call := region.newContainer(), keyedRefund(t, "1", 20)
		instances.Go(func() {
			<-start
			decisions[i] = home.Before(t.Context(), call)
		})
	}
	close(start)
	instances.Wait()

	notHeld := slices.DeleteFunc(decisions, func(d govern.Decision) bool { return d.Approval != "" })
	if len(notHeld) != 1 || notHeld[0].Verdict != effect.Allow {
		t.Errorf("these attempts are not held: %+v; want exactly one, which runs", notHeld)
	}
}

func TestKeyedCall_ApprovedRepeatCannotChangeItsKey(t *testing.T) {
	region := startRegionWithRules(t, asksLarge)
	home := region.newContainer()
	governtest.RunCall(t, home, keyedRefund(t, "1", 20))
	request := region.findRequest(home, wantHeld(t, home, keyedRefund(t, "1", 20), earlierMayRun))
	region.approve(home, wire.RequestName(request.Call, request.Entry))

	// The attacker signs what the approver has read, except for the key.
	bound, err := policy.ParseInput([]byte(request.Bound))
	check.NoError(t, err)
	held := readLedger(t, region.node)
	var honest outbox.StepData
	check.NoError(t, json.Unmarshal(homefile.Marshal(held[len(held)-2].data), &honest))

	spend := func(change func(*outbox.StepData)) outcome.Verdict {
		step := outbox.StepData{
			To: outbox.StateComputing, Tool: "refund", Approval: request.Call, Effects: honest.Effects,
			Input: honest.Input, Directories: honest.Directories, Cleared: honest.Cleared,
			Meta: wire.CallMeta{Repeat: true, Key: bound.At("key").AppendCanonical(nil)},
		}
		for _, attached := range request.Attachments {
			text := attachment.Attachment{Text: attached.Text}
			pci.DecodeHex(text.Salt[:], attached.Salt)
			step.Attachments = append(step.Attachments, text)
		}
		change(&step)

		proof, err := home.Outbox().SubmitStep(t.Context(), "attack", "bot", step.Step())
		check.NoError(t, err)
		return proof.Verdict
	}

	for _, claimsRepeat := range []bool{true, false} {
		got := spend(func(step *outbox.StepData) {
			step.Attachments = step.Find(step.Input, step.Directories)
			step.Meta = wire.CallMeta{Repeat: claimsRepeat, Key: step.Attach(strings.Repeat("ab", 32))}
		})
		if got == outcome.Allowed {
			t.Fatalf("with meta.repeat %v, the approval of a repeat was used under a new key", claimsRepeat)
		}
	}
	if got := spend(func(*outbox.StepData) {}); got != outcome.Allowed {
		t.Errorf("under the approved key, the repeat is %s, want it allowed", got)
	}
}

func TestKeyedCall_StandInStillShowsThatItRan(t *testing.T) {
	region := startRegionWithRules(t, asksLarge)
	home := region.newContainer()
	call := keyedRefund(t, "1", 20)
	governtest.WantVerdict(t, home, "a payment", call, effect.Allow)

	// The region refuses a result with an unknown field, so the outbox sends a stand-in.
	governtest.UpdateStore(t, home, func(tx *store.Tx) {
		pending := decodePendingCalls(t, tx.AllPending())[0]
		step := store.Step{To: outbox.StateTerminated, Data: []byte(
			`{"to":"terminated","unknown":1,"meta":{"result":"done","log":{"id":"a","digest":"b"}}}`)}
		item := &store.Item{Kind: store.ItemCall, Agent: "bot", Session: pending.Session, Step: step}
		check.NoError(t, home.Outbox().Add(tx, tx.Turn(ticketName), item))
	})
	governtest.Flush(t, home)

	wantHeld(t, region.newContainer(), keyedRefund(t, "1", 20), earlierMayRun)
}

func TestSubmitStepIn_RejectsExistingAttempt(t *testing.T) {
	region := startRegionWithRules(t, asksLarge)
	late := region.newContainer().Outbox()
	call := keyedRefund(t, "1", 20)

	attempts, err := late.ReadAttempts(t.Context(), "bot", call.Key)
	check.NoError(t, err)
	governtest.WantVerdict(t, region.newContainer(), "the faster attempt", call, effect.Allow)

	step := outbox.StepData{To: outbox.StateComputing, Tool: "lookup"}
	if proof, err := late.SubmitStepIn(t.Context(), attempts.Next, "bot", step.Step()); !errors.Is(err, outbox.ErrAttemptExists) {
		t.Errorf("the slower attempt gets %+v, %v; want %v", proof, err, outbox.ErrAttemptExists)
	}
}
