package govern_test

import (
	"context"
	"fmt"
	"os"
	"strings"

	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/governance/effect"
)

// runTool is a whole integration, for agents that send lines such as `7 Bash {"command": "ls"}`.
func runTool(ctx context.Context, g *govern.Governor, line string) (string, error) {
	id, rest, _ := strings.Cut(line, " ")
	tool, arguments, _ := strings.Cut(rest, " ")
	input, err := policy.ParseInput([]byte(arguments))
	if err != nil {
		return "", err // the call does not run
	}

	call := &policy.Call{
		Agent:   "line-agent",
		Session: "run-1",
		ID:      id,
		Tool:    tool,
		Input:   input,
		Dir:     "/home/ada/shop",
	}

	switch d := g.Before(ctx, call); {
	case d.Approval != "":
		return "waits for a person", nil // who runs `bizra approve` with that ID
	case d.Verdict != effect.Allow:
		return "denied", nil // d.Reason tells the agent why
	}

	return "ran", g.After(ctx, call, govern.Result{Output: []byte(`"what the tool returned"`)})
}

// A new kind of agent needs only a translation of its protocol. It then has the guard, approvals, the log and the
// ledger.
func Example_door() {
	must := func(err error) {
		if err != nil {
			panic(err)
		}
	}
	dir, err := os.MkdirTemp("", "bizra")
	must(err)
	defer os.RemoveAll(dir)
	home, err := homedir.Open(dir)
	must(err)
	must(home.Configure(func(c *settings.Config) { c.Nodes = []string{"http://127.0.0.1:1"} })) // no region, so the records wait

	g := govern.New(home)
	ctx := context.Background()
	for _, line := range []string{
		`1 Bash {"command": "go test ./..."}`,
		`2 Bash {"command": "rm -rf ~/Documents"}`,
		`2 Bash {"command": "rm -rf ~/Documents"}`, // the agent has lost the response
		`3 Bash {"command": "git reset --hard"}`,
	} {
		response, err := runTool(ctx, g, line)
		must(err)
		fmt.Println(response)
	}
	must(g.End(ctx, record.Session{Agent: "line-agent", ID: "run-1"}))
	for r, err := range home.Store.Records() {
		must(err)
		fmt.Printf("log: %s, %s: %s\n", r.Agent, r.Decision, r.Command)
	}
	// Output:
	// ran
	// denied
	// denied
	// waits for a person
	// log: line-agent, ask: git reset --hard
	// log: line-agent, deny: rm -rf ~/Documents
	// log: line-agent, allow: go test ./...
}
