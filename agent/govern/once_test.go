package govern_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/outbox"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

const (
	ticketName    = "ticket-7-jane.doe"
	earlierMayRun = "An earlier attempt of this call"
)

// keyedRefund returns a new attempt of the refund in a step of one conversation.
func keyedRefund(t *testing.T, step string, amount int) *policy.Call {
	call := refundOf(t, amount)
	call.Session = ticketName
	call.Conversation = ticketName
	call.Step = step
	call.Key = call.KeyFor("bot")
	return call
}

func TestKeyedCall_RepeatRequiresApproval(t *testing.T) {
	endings := map[string]func(*Home, *policy.Call) error{
		"it still runs": func(*Home, *policy.Call) error { return nil },
		"it succeeded": func(home *Home, call *policy.Call) error {
			return home.After(t.Context(), call, govern.Result{})
		},
		"it has no result": func(home *Home, call *policy.Call) error {
			return home.End(t.Context(), record.Session{Agent: call.Agent, ID: call.Session})
		},
	}

	region := startRegionWithRules(t, asksLarge)
	for name, end := range endings {
		first, second := region.newContainer(), region.newContainer()
		call := keyedRefund(t, name, 20)
		wantVerdict(t, first, name, call, effect.Allow)
		check.NoError(t, end(first, call))
		flush(t, first)

		id := wantHeld(t, second, keyedRefund(t, name, 20), earlierMayRun)
		if text, err := region.findRequest(second, id).Details(); err != nil || text.Repeats != call.Key {
			t.Errorf("%s: the approver reads %+v (%v), want a repeat of %s", name, text, err, call.Key)
		}
		runCall(t, second, keyedRefund(t, name+", a later step", 20))

		// An approval is for one repeat, even if it lasts an hour. A failure does not undo the first attempt.
		region.approve(second, id)
		repeat := keyedRefund(t, name, 20)
		wantVerdict(t, second, "an approved repeat", repeat, effect.Allow)
		check.NoError(t, second.After(t.Context(), repeat, govern.Result{Failed: true}))
		wantHeld(t, second, keyedRefund(t, name, 20), earlierMayRun)
	}
}

func TestKeyedCall_EarlierApprovalCoversNoRepeat(t *testing.T) {
	region := startRegionWithRules(t, asksLarge)
	home := region.newContainer()
	region.approve(home, wantHeld(t, home, keyedRefund(t, "1", 900), ""))
	runCall(t, home, keyedRefund(t, "1", 900))

	repeat := keyedRefund(t, "1", 900)
	repeat.CheckOnly = true
	wantHeld(t, home, repeat, earlierMayRun)
}

func TestKeyedCall_RepeatIsHeldOnWorkstation(t *testing.T) {
	region := startRegionWithRules(t, asksLarge)
	home := region.newWorkstation()
	runCall(t, home, keyedRefund(t, "1", 20))
	wantHeld(t, home, keyedRefund(t, "1", 20), earlierMayRun)

	flush(t, home)
	region.wantLogAgrees(home)
}

func TestKeyedCall_IsRetriedAfterFailures(t *testing.T) {
	region := startRegionWithRules(t, asksLarge)
	home := region.newContainer()
	for range outbox.AttemptsMax {
		call := keyedRefund(t, "1", 20)
		wantVerdict(t, home, "an attempt after a failure", call, effect.Allow)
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
	flush(t, home)

	runCall(t, region.newContainer(), keyedRefund(t, "1", 20))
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

func TestSubmitStepIn_RejectsExistingAttempt(t *testing.T) {
	region := startRegionWithRules(t, asksLarge)
	late := region.newContainer().Outbox()
	call := keyedRefund(t, "1", 20)

	attempts, err := late.ReadAttempts(t.Context(), "bot", call.Key)
	check.NoError(t, err)
	wantVerdict(t, region.newContainer(), "the faster attempt", call, effect.Allow)

	step := outbox.StepData{To: outbox.StateComputing, Tool: "lookup"}
	if proof, err := late.SubmitStepIn(t.Context(), attempts.Next, "bot", step.Step()); !errors.Is(err, outbox.ErrAttemptExists) {
		t.Errorf("the slower attempt gets %+v, %v; want %v", proof, err, outbox.ErrAttemptExists)
	}
}

func TestConversation_IsOnlyInAttachments(t *testing.T) {
	region := startRegionWithRules(t, asksLarge)
	home := region.newContainer()

	paid, read := keyedRefund(t, "1", 20), keyedRefund(t, "2", 20)
	paid.Context, _ = policy.ParseInput([]byte(`{"customer":"jane.doe"}`))
	read.Tool = "lookup"
	read.Declared = &effect.Declaration{Does: "reads"}
	for _, call := range []*policy.Call{paid, read} {
		wantVerdict(t, home, call.Tool, call, effect.Allow)
		check.NoError(t, home.After(t.Context(), call, govern.Result{Output: []byte(`"for jane.doe"`)}))
	}
	wantHeld(t, home, keyedRefund(t, "3", 900), "")
	check.NoError(t, home.End(t.Context(), record.Session{Agent: paid.Agent, ID: ticketName}))
	flush(t, home)

	for _, proof := range readLedger(t, region.node) {
		if text := fmt.Sprint(proof); strings.Contains(text, "jane") || strings.Contains(text, paid.Key) {
			t.Errorf("the ledger itself has the name, the context, the result or the key: %s", text)
		}
	}

	want := []string{`refund {"customer":"jane.doe"} "for jane.doe" ` + paid.Key, "lookup   " + read.Key}
	check.Eventually(t, check.Patience, fmt.Sprintf("the calls %q and a held one", want), func() bool {
		page, err := region.client.Calls("").List(t.Context(), wire.CallQuery{Session: ticketName})
		check.NoError(t, err)

		var got []string
		for _, call := range page.Calls {
			got = append(got, strings.Join([]string{call.Tool, call.Context, call.Output, call.Key}, " "))
		}
		return len(got) == 3 && slices.Contains(got, want[0]) && slices.Contains(got, want[1])
	})
}

func TestBundle_HasOnlyArgumentsAndKey(t *testing.T) {
	region := startRegionWithRules(t, asksLarge)
	home := region.newContainer()
	region.approve(home, wantHeld(t, home, keyedRefund(t, "2", 900), ""))

	for _, call := range []*policy.Call{keyedRefund(t, "1", 20), keyedRefund(t, "2", 900)} {
		bundle, err := home.Bundle(t.Context(), home.Before(t.Context(), call).Ticket)
		check.NoError(t, err)

		report := certificate.VerifyBundle(bundle, region.document)
		check.NoError(t, report.Err())
		namesTicket := func(text attachment.Attachment) bool { return strings.Contains(text.Text, ticketName) }
		isWhole := report.Call.Key == call.Key && report.Call.Arguments == call.Input.Canonical()
		if !isWhole || slices.ContainsFunc(report.Attachments, namesTicket) {
			t.Errorf("the bundle has %+v, want the arguments and the key alone", report.Attachments)
		}
	}

	if _, err := home.Bundle(t.Context(), nil); err == nil {
		t.Error("a call that was not submitted ahead has a bundle")
	}
}

func TestKeyedCall_ApprovedRepeatCannotChangeItsKey(t *testing.T) {
	region := startRegionWithRules(t, asksLarge)
	home := region.newContainer()
	runCall(t, home, keyedRefund(t, "1", 20))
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
	wantVerdict(t, home, "a payment", call, effect.Allow)

	// The region refuses a result with an unknown field, so the outbox sends a stand-in.
	updateStore(t, home, func(tx *store.Tx) {
		pending := decodePendingCalls(t, tx.AllPending())[0]
		step := store.Step{To: outbox.StateTerminated, Data: []byte(
			`{"to":"terminated","unknown":1,"meta":{"result":"done","log":{"id":"a","digest":"b"}}}`)}
		item := &store.Item{Kind: store.ItemCall, Agent: "bot", Session: pending.Session, Step: step}
		check.NoError(t, home.Outbox().Add(tx, tx.Turn(ticketName), item))
	})
	flush(t, home)

	wantHeld(t, region.newContainer(), keyedRefund(t, "1", 20), earlierMayRun)
}

func TestConversation_IsFoundIfNameLooksLikeSecret(t *testing.T) {
	region := startRegionWithRules(t, asksLarge)
	home := region.newContainer()

	for _, end := range []string{"Qw7Z", "Lp2X"} {
		name := "ghp_" + "a8F5c3E1b7D9k2Mx6Rt4Vn0YhJ3sW9uB" + end
		call := keyedRefund(t, "1", 20)
		call.Conversation = name
		call.Key = call.KeyFor("bot")
		runCall(t, home, call)

		var page *wire.CallPage
		check.Eventually(t, check.Patience, "the call index", func() bool {
			var err error
			page, err = region.client.Calls("").List(t.Context(), wire.CallQuery{Session: name})
			return err == nil && len(page.Calls) > 0
		})
		if len(page.Calls) != 1 || page.Calls[0].Conversation != wire.HashedName(name) {
			t.Errorf("the conversation %q has the calls %+v, want one with a hashed name", name, page.Calls)
		}
	}
}
