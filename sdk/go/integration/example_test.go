package integration_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/session"
	"github.com/bizra/bizra/node/nodetest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
)

// must panics at an error. A real program would tell its user what to do.
func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// sign completes a payload and signs it.
func sign(ctx context.Context, c *client.Client, s client.Sender, payload string) []byte {
	p := must(client.ParsePayload([]byte(payload)))
	return must(c.Complete(ctx, p, s)).Submission()
}

// A Recorder asks the region before each action of an agent, and records the result.
func Example_recorder() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	node := must(nodetest.Start(ctx)) // in your program: a node of your region
	defer func() { must(0, node.Stop()) }()
	c := must(client.New(client.Config{URLs: []string{node.URL}}))
	defer c.Close()

	key := must(pci.GenerateKey()) // or pci.LoadKey("agent.key")
	build := must(c.OpenSession(ctx, "build-17", client.Sender{Key: key, AgentID: "builder"}))
	for _, command := range []string{"make test", "rm -rf /"} {
		action := client.Action{Tool: "Bash", Input: map[string]any{"command": command}}

		receipt, err := build.Do(ctx, action, func(context.Context) error {
			fmt.Println("running", command) // exec.CommandContext(ctx, "sh", "-c", command).Run()
			return nil
		})
		if receipt != nil && !receipt.Accepted() {
			fmt.Println("denied", command+":", receipt.Reason) // receipt.Message says what would pass
			continue
		}
		must(receipt, err)
	}
	must(0, build.Close(ctx))
	// Output:
	// running make test
	// denied rm -rf /: fate-rule-denies
}

// An agent that need not wait for the region records many finished actions in one request.
func ExampleRecorder_Flush() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	node := must(nodetest.Start(ctx))
	defer func() { must(0, node.Stop()) }()
	c := must(client.New(client.Config{URLs: []string{node.URL}}))
	defer c.Close()

	crawl := must(c.OpenSession(ctx, "crawl-3", client.Sender{Key: must(pci.GenerateKey()), AgentID: "crawler"}))
	for page := range 100 {
		action := client.Action{
			Tool:        "read_page",
			Input:       map[string]any{"page": page},
			Description: "Reads the catalog.",
		}
		must(0, crawl.Add(client.FinishedAction{Action: action, Took: 20 * time.Millisecond}))
	}
	decisions := must(crawl.Flush(ctx)) // after an error, call Flush again: no action is recorded twice
	fmt.Println(len(decisions), decisions[99].Receipt.Name)
	fmt.Println(must(c.Session(ctx, "crawl-3")).Nodes, "steps") // one for each call
	// Output:
	// 100 SUCCESS
	// 100 steps
}

// Proofs can also be written by hand. An error means that there is no decision: submit the same proof again. A denial
// is a receipt.
func ExampleClient_Submit() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	node := must(nodetest.Start(ctx))
	defer func() { must(0, node.Stop()) }()
	c := must(client.New(client.Config{URLs: []string{node.URL}}))
	defer c.Close()
	signer := client.Sender{Key: must(pci.GenerateKey()), AgentID: "builder"}

	for _, payload := range []string{
		`{"session": "build-17", "tool": "Bash", "input": {"command": "make"}}`,
		`{"session": "build-17", "tool": "Bash", "input": {"command": "make test"}, "previous": "done"}`,
		`{"session": "build-17", "tool": "Bash", "input": {"command": "rm -rf /"}, "previous": "failed"}`,
	} {
		receipt := must(c.Submit(ctx, sign(ctx, c, signer, payload)))
		fmt.Println(receipt.Name)
	}
	// Output:
	// SUCCESS
	// SUCCESS
	// REJECT_FATE_VIOLATION
}

// A batch is sent in one request. Each proof gets its own outcome.
func ExampleClient_SubmitAll() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	node := must(nodetest.Start(ctx))
	defer func() { must(0, node.Stop()) }()
	c := must(client.New(client.Config{URLs: []string{node.URL}}))
	defer c.Close()
	signer := client.Sender{Key: must(pci.GenerateKey()), AgentID: "builder"}

	var proofs [][]byte
	for i := range 3 {
		proofs = append(proofs, sign(ctx, c, signer, fmt.Sprintf(`{"action": "session.open", "data": {"session": "job-%d"}}`,
			i)))
	}
	proofs = append(proofs, proofs[0]) // a repeated proof gets its first receipt
	for i, o := range must(c.SubmitAll(ctx, proofs)) {
		if err := o.Err(); err != nil {
			panic(err)
		}
		fmt.Println(i, o.Receipt.Session, o.Receipt.Repeated)
	}
	// Output:
	// 0 job-0 false
	// 1 job-1 false
	// 2 job-2 false
	// 3 job-0 true
}

// If the word of one region is not enough, wait until a certificate of a quorum covers the proof.
func ExampleClient_Await() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	node := must(nodetest.Start(ctx))
	defer func() { must(0, node.Stop()) }()
	c := must(client.New(client.Config{URLs: []string{node.URL}}))
	defer c.Close()
	signer := client.Sender{Key: must(pci.GenerateKey()), AgentID: "builder"}

	receipt := must(c.Submit(ctx, sign(ctx, c, signer, `{"action": "session.open", "data": {"session": "build-17"}}`)))
	fmt.Println(receipt.Finality)
	receipt, err := c.Await(ctx, receipt.Digest, outcome.FinalityAttested)
	if errors.Is(err, client.ErrFinalityNotReached) {
		fmt.Println("other regions cannot be reached: it stays committed, and is attested later")
		return
	}
	if p, ok := errors.AsType[*wire.Problem](err); ok && p.Status == http.StatusConflict {
		fmt.Println("this federation has no other region")
		return
	}
	fmt.Println(must(receipt, err).Finality) // attested
	// Output:
	// committed
	// this federation has no other region
}

// Each receipt comes once and in order, beginning with the chosen entry, even if the connection breaks.
func ExampleClient_Events() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	node := must(nodetest.Start(ctx))
	defer func() { must(0, node.Stop()) }()
	c := must(client.New(client.Config{URLs: []string{node.URL}}))
	defer c.Close()
	signer := client.Sender{Key: must(pci.GenerateKey()), AgentID: "builder"}
	for _, session := range []string{"one", "two"} {
		must(c.Submit(ctx, sign(ctx, c, signer, fmt.Sprintf(`{"action": "session.open", "data": {"session": %q}}`,
			session))))
	}

	first, seen := int64(0), 0
	for event, err := range c.Events(ctx, client.EventsFrom{Index: &first, Kinds: []string{wire.EventReceipt}}) {
		if err != nil {
			panic(err)
		}
		fmt.Println(event.Receipt.Action, event.Receipt.Session)
		seen++
		if seen == 2 {
			break
		}
	}
	// Output:
	// session.open one
	// session.open two
}

// A rule wants a person's approval for a call. An operator gives it, and the agent repeats the call.
func ExampleClient_Approve() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	node := must(nodetest.Start(ctx, fsmtest.Rules))
	defer func() { must(0, node.Stop()) }()
	c := must(client.New(client.Config{URLs: []string{node.URL}}))
	defer c.Close()
	agent := client.Sender{Key: must(pci.GenerateKey()), AgentID: "builder"}
	operator := client.Operator(node.Operator)

	discard := client.Action{
		Tool:    "tidy",
		Input:   "as agreed",
		Effects: []effect.Effect{{Does: "delete", What: "edits", Where: "project"}},
	}
	attempt := func() *outcome.Receipt {
		call, _, err := c.WithApproval(ctx, discard, agent)
		payload := must(must(call, err).Transition("build-17", session.Computing))
		return must(c.Submit(ctx, must(c.Complete(ctx, payload, agent)).Submission()))
	}

	must(c.Submit(ctx, sign(ctx, c, agent, `{"action": "session.open", "data": {"session": "build-17"}}`)))
	fmt.Println(attempt().Reason)

	request := &must(c.Inbox(ctx, client.InboxQuery{}))[0]
	fmt.Printf("%s\n", must(request.Details()).Args)
	fmt.Println(must(c.Approve(ctx, client.GrantFor(request, time.Now().Add(time.Hour)), operator)).Name)

	used := attempt()
	fmt.Println(used.Name, used.Ruling.Rule, used.Ruling.Approval, used.Ruling.Approver == operator.AgentID)
	list := must(c.Approvals(ctx, "builder"))
	fmt.Println(len(list.Approvals), *list.Approvals[0].Spent == *used.Index)
	// Output:
	// approval-needed
	// "as agreed"
	// SUCCESS
	// SUCCESS edits signed true
	// 1 true
}
