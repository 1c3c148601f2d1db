package main

import (
	"context"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"strings"

	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/test/kit/workload"
)

// conversationCalls is the length of a conversation. Opening and closing it takes time, but counts as no call.
const conversationCalls = 16

// talker is a client that uses the SDK as its examples do. It has one conversation after another.
type talker struct {
	region *region
	sdk    *client.Client
	calls  workload.Calls
	name   string // selects its agents, sessions and calls

	recorder      *client.Recorder
	directories   client.Directories
	conversations int
	next, left    int // the position in calls, and the calls until the conversation ends
}

// begin opens the next conversation, with another agent and in another project.
func (t *talker) begin(ctx context.Context) (err error) {
	t.conversations++
	id := sessionIDs(fmt.Sprint(t.name, "/", t.conversations), 1)[0]
	drawn := int(crc32.ChecksumIEEE([]byte(id)) >> 2)

	home := fmt.Sprintf("/home/user%d", drawn%len(t.region.agents))
	project := fmt.Sprintf("%s/project%d", home, drawn)
	t.directories = client.Directories{Dir: project, Project: project, Home: home}
	t.next, t.left = drawn, conversationCalls

	// The first conversations are shorter, so that they do not all end together.
	if t.conversations == 1 {
		t.left = 3 + drawn%conversationCalls
	}

	agent := t.region.agents[drawn%len(t.region.agents)]
	agent.Directories = t.directories
	t.recorder, err = t.sdk.OpenSession(ctx, id, agent)
	return err
}

// call makes the conversation's next call. It fails unless FATE has judged and allowed that.
func (t *talker) call(ctx context.Context) (*outcome.Receipt, error) {
	t.next++
	t.left--
	receipt, err := t.recorder.Do(ctx, t.action(), func(context.Context) error { return nil })
	if err != nil {
		return nil, err
	}

	t.region.entries.Add(1)
	return receipt, workload.CheckGated(&receipt.Details)
}

// moveOn closes a conversation that has ended, and opens the next.
func (t *talker) moveOn(ctx context.Context) error {
	if t.left > 0 {
		return nil
	}
	if err := t.recorder.Close(ctx); err != nil {
		return err
	}

	t.region.entries.Add(1)
	return t.begin(ctx)
}

// action returns the next call, with its paths in this project, and a comment in a command. So no input occurs twice,
// if the list is longer than a conversation.
func (t *talker) action() client.Action {
	call := t.calls[t.next%len(t.calls)]
	input := call.MovedTo(t.directories)
	input = strings.Replace(input, `{"command":"`, fmt.Sprintf(`{"command":"# %d\n`, t.next), 1)
	return client.Action{Tool: call.Tool, Input: json.RawMessage(input)}
}
