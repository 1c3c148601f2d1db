package integration_test

import (
	"context"
	"fmt"
	"time"

	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/guard/leaderanalysis"
	"github.com/bizra/bizra/node/nodetest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/audit"
	"github.com/bizra/bizra/sdk/go/client"
)

// An auditor replays a region's ledger, and trusts only the federation document.
func Example_audit() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	node := must(nodetest.Start(ctx)) // in your program: a node of your region
	defer func() { must(0, node.Stop()) }()
	c := must(client.New(client.Config{URLs: []string{node.URL}}))
	defer c.Close()

	// An audit covers only certified entries, so wait until the proof has a bundle.
	sender := client.Sender{Key: must(pci.GenerateKey()), AgentID: "builder"}
	proof := sign(ctx, c, sender, `{"session": "build-17", "tool": "Bash", "input": {"command": "make"}}`)
	receipt := must(c.Submit(ctx, proof))
	must(c.Bundle(ctx, receipt.Digest, true))

	report := must(audit.Run(ctx, audit.Config{
		Source:   c,
		Store:    store.NewMemory(),
		Document: node.Document,
		Analyzer: leaderanalysis.NewEngine(),
	}))
	fmt.Println("audited region", report.Region)
	fmt.Println("confirmed analyses:", report.Calls.Analyses[leaderanalysis.Confirmed])
	// Output:
	// audited region a
	// confirmed analyses: 1
}
