package e2e

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/workload"
)

// attachingAgent opens sessions, each with an attachment that begins with the agent's name.
type attachingAgent struct {
	*workload.Agent
	sessions     atomic.Int64
	acknowledged atomic.Int64
	attachments  sync.Map // by the digest of an acknowledged proof
}

func (a *attachingAgent) run(ctx context.Context, c *client.Client) {
	sender := a.Signer
	sender.Attachments = client.AttachmentsBeside

	for ctx.Err() == nil {
		session := fmt.Sprint(sender.AgentID, "-", a.sessions.Add(1))
		reason := sender.AgentID + " has a reason for " + session
		data, _ := pci.FromGo(map[string]any{"region": a.Known.Region, "session": session, "reason": reason})

		// Both calls fail while the voters are down.
		proof, err := c.Complete(ctx, &client.Payload{Action: action.SessionOpen, Data: data, StateHash: new("")}, sender)
		if err != nil {
			continue
		}
		if receipt, err := c.Submit(ctx, proof.Submission()); err == nil && receipt.Accepted() {
			a.attachments.Store(receipt.Digest, reason)
			a.acknowledged.Add(1)
		}
	}
}

// killAll kills all voters, and starts them again.
func killAll(r *Region, whileDown func()) {
	for _, voter := range r.Voters {
		voter.Kill()
	}
	whileDown()

	for _, voter := range r.Voters {
		voter.Start()
	}
	for _, voter := range r.Voters {
		voter.AwaitReady()
	}
}

func TestAttachments_SurviveCrashes(t *testing.T) {
	t.Parallel()
	r := bootstrapRegion(t, "--snapshot-entries", "32")
	kept := &attachingAgent{Agent: r.Agent("kept", &workload.Record{}, r.Voters...)}
	erased := &attachingAgent{Agent: r.Agent("erased", &workload.Record{}, r.Voters...)}

	for range 2 {
		ctx, stop := context.WithCancel(t.Context())
		var load sync.WaitGroup
		c := clientOf(t, r.Voters)
		for _, agent := range []*attachingAgent{kept, kept, erased, erased} {
			load.Go(func() { agent.run(ctx, c) })
		}

		enough := kept.acknowledged.Load() + 60
		check.Eventually(t, check.Patience, "acknowledged proofs", func() bool {
			return kept.acknowledged.Load() > enough && erased.acknowledged.Load() > 0
		})
		killAll(r, func() {
			stop()
			load.Wait()
		})
	}

	// The last crash interrupts the erasure.
	operator, err := pci.LoadKey(r.Operator)
	if err != nil {
		t.Fatal(err)
	}
	erasure := operate.Erase(operate.Erasure{AgentID: "erased"})
	receipt, err := erasure.Submit(t.Context(), clientOf(t, r.Voters), client.Operator(operator))
	if err != nil || !receipt.Accepted() {
		t.Fatalf("erase: %+v, %v", receipt, err)
	}
	killAll(r, func() {})

	for _, voter := range r.Voters {
		c := voter.Client()
		for digest, want := range kept.attachments.Range {
			got, err := c.Attachments(t.Context(), fmt.Sprint(digest), "")
			if err != nil || len(got) != 1 || got[0].Text != want {
				t.Fatalf("%s has the attachments %v (%v), want only %q", voter.Name, got, err, want)
			}
		}
		voter.AwaitLog(0, "erasure is complete")
	}

	for _, voter := range r.Voters {
		voter.Kill()
		if files, err := filesWithWords(voter.DataDir, "erased has a reason"); err != nil || len(files) > 0 {
			t.Errorf("%s has reported the erasure, but %v have the content (%v)", voter.Name, files, err)
		}
	}
}
