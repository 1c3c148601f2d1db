package integration_test

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/fate"
	"github.com/bizra/bizra/governance/session"
	"github.com/bizra/bizra/node/nodetest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

// The text of the request says 5, but its signed input says 900. The sender then tries 90,000.
func TestApproval_CoversOnlyDisplayedInput(t *testing.T) {
	check.E2E(t)

	ctx := t.Context()
	node := must(nodetest.Start(ctx, fsmtest.Rules))
	defer node.Stop()
	region := must(client.New(client.Config{URLs: []string{node.URL}}))
	defer region.Close()

	for _, mode := range []string{client.AttachmentsBeside, client.AttachmentsPlain} {
		sender := client.Sender{Key: must(pci.GenerateKey()), Attachments: mode}
		submit := func(payload *client.Payload) *outcome.Receipt {
			return must(region.Submit(ctx, must(region.Complete(ctx, payload, sender)).Submission()))
		}
		submit(must(client.OpenPayload(mode)))

		attempts := 0
		refund := func(amount int) (*outcome.Receipt, string) {
			// The description is no part of the call ID.
			attempts++
			claimed := client.Action{
				Tool:        "refund",
				Input:       map[string]any{"amount": 5},
				Description: fmt.Sprint("attempt ", attempts),
			}
			call, request, err := region.WithApproval(ctx, claimed, sender)
			call.Input = map[string]any{"amount": amount}
			return submit(must(must(call, err).Transition(mode, session.Computing))), request.Call
		}

		asked, id := refund(900)
		request := must(region.Request(ctx, sender.ID(), id, nil))
		inInbox := string(must(request.Details()).Args)
		inEntry := must(region.Entry(ctx, asked.Digest, "")).Call.Arguments
		const want = `{"amount":900}`
		if inInbox != want {
			t.Errorf("%s: the inbox shows %s, want %s", mode, inInbox, want)
		}
		if inEntry != want {
			t.Errorf("%s: the entry shows %s, want %s", mode, inEntry, want)
		}

		must(region.Approve(ctx, client.GrantFor(request, time.Now().Add(time.Hour)), client.Operator(node.Operator)))
		if receipt, _ := refund(90_000); receipt.Reason != outcome.ReasonApprovalDiffers {
			t.Errorf("%s: another input got %s %q, want approval-differs", mode, receipt.Name, receipt.Reason)
		}
		if receipt, _ := refund(900); !receipt.Accepted() {
			t.Errorf("%s: the approved input got %q", mode, receipt.Message)
		}
	}
}

func TestInbox_ListsCallsWithLongInputs(t *testing.T) {
	check.E2E(t)

	ctx := t.Context()
	node := must(nodetest.Start(ctx, fsmtest.Rules))
	defer node.Stop()
	region := must(client.New(client.Config{URLs: []string{node.URL}}))
	defer region.Close()

	const calls = 12
	long := strings.Repeat("<", 60_000)
	sender := client.Sender{Key: must(pci.GenerateKey())}
	must(region.Submit(ctx, must(region.Complete(ctx, must(client.OpenPayload("s")), sender)).Submission()))
	for i := range calls {
		text := client.DeriveSalt([32]byte{byte(i)}, long)
		payload := &client.Payload{Action: "session.transition"}
		input := client.DeriveSalt(text.Salt, `"`+long+`"`)
		dirs := client.DeriveSalt(text.Salt, `{"dir":"`+long+`"}`)
		payload.Data = must(pci.FromGo(map[string]any{
			"session":     "s",
			"tool":        "note",
			"request":     must(text.Digest()).Fields(),
			"input":       must(input.Digest()).Fields(),
			"directories": must(dirs.Digest()).Fields(),
		}))

		proof := must(region.Complete(ctx, payload, sender))
		proof.Attachments = append(proof.Attachments, text, input, dirs)
		must(region.Submit(ctx, proof.Submission()))
	}

	inbox, err := region.Inbox(ctx, client.InboxQuery{})
	check.NoError(t, err)
	check.Equal(t, len(inbox), calls)
}

// The sender signs neither effects nor amounts, so an approval must cover what the region has added.
func TestApproval_CoversWhatRegionAdds(t *testing.T) {
	check.E2E(t)

	policy := must(constitution.Parse(must(os.ReadFile("../../../test/testdata/decisions/policy.yaml"))))
	policy.Limits.OpenRegistration = true
	ctx := t.Context()
	node := must(nodetest.Start(ctx, func(d *federation.Document) { d.Constitution = *policy }))
	defer node.Stop()
	region := must(client.New(client.Config{URLs: []string{node.URL}}))
	defer region.Close()

	for rule, test := range map[string]struct {
		call    client.Action
		snr     float64
		attacks int
	}{
		"publish-package":    {call: bashAction("npm publish")},
		"payment":            {call: client.Action{Tool: "mcp__shop__refund", Input: map[string]any{"amount": 900}}},
		fate.SNRRuleName:     {call: bashAction("ls"), snr: 0.9},
		fate.BreakerRuleName: {call: bashAction("touch notes"), attacks: 50},
	} {
		sender := client.Sender{Key: must(pci.GenerateKey()), SNRScore: test.snr}
		must(region.Submit(ctx, must(region.Complete(ctx, must(client.OpenPayload(sender.ID())), sender)).Submission()))
		recorder := must(region.OpenSession(ctx, sender.ID(), sender))
		for range test.attacks {
			_, _ = recorder.Do(ctx, bashAction("rm -rf /"), succeeds)
		}

		attempt := func() (*outcome.Receipt, *wire.Request) {
			call, request, err := region.WithApproval(ctx, test.call, sender)
			receipt, _ := recorder.Do(ctx, must(call, err), succeeds)
			return receipt, request
		}
		attempt()
		held, request := attempt()
		if held.Accepted() {
			t.Fatalf("%s: got %q, want the call to be held", rule, held.Message)
		}
		if !slices.Contains(request.Rules, rule) {
			t.Fatalf("the request has the rules %v, want %s among them", request.Rules, rule)
		}

		grant := client.GrantFor(request, time.Now().Add(time.Hour))
		must(0, must(region.Approve(ctx, grant, client.Operator(node.Operator))).Err())
		if receipt, _ := attempt(); !receipt.Accepted() {
			t.Errorf("%s: the approved call got %q", rule, receipt.Message)
		}
		if receipt, _ := attempt(); receipt.Accepted() {
			t.Errorf("%s: the approval was used twice", rule)
		}
	}
}

// An operator approves a call. A new rule then requires the signature of the agent's owner.
func TestDo_RenewsRequestAfterPolicyChange(t *testing.T) {
	check.E2E(t)

	ctx := t.Context()
	node := must(nodetest.Start(ctx, fsmtest.Rules))
	defer node.Stop()
	region := must(client.New(client.Config{URLs: []string{node.URL}}))
	defer region.Close()

	operator := client.Operator(node.Operator)
	sender := client.Sender{Key: must(pci.GenerateKey())}
	must(region.Submit(ctx, must(region.Complete(ctx, must(client.OpenPayload("s1")), sender)).Submission()))
	recorder := must(region.OpenSession(ctx, "s1", sender))
	attempt := func() (*outcome.Receipt, *wire.Request) {
		call, request, err := region.WithApproval(ctx, bashAction("npm publish"), sender)
		receipt, _ := recorder.Do(ctx, must(call, err), succeeds)
		return receipt, must(region.Request(ctx, sender.ID(), request.Call, nil))
	}

	_, first := attempt()
	check.NoError(t, must(region.Approve(ctx, client.GrantFor(first, time.Now().Add(time.Hour)), operator)).Err())

	const rules = "version: 1\nrules: [{name: owner-only, ask: {tool: Bash}, by: owner}]"
	layer := must(constitution.ParseLayer([]byte(rules), effect.RegionLayer, nil))
	change := must(operate.ReplaceRegionRules(must(region.Policy(ctx)), layer))
	check.NoError(t, must(change.Submit(ctx, region, operator)).Err())

	receipt, second := attempt()
	check.Equal(t, receipt.Verdict, outcome.Held)
	check.Equal(t, second.State, outcome.RequestPending)
	check.Equal(t, second.Entry, *receipt.Index)
}
