package integration_test

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/bizra/bizra/node/nodetest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/operate"
)

// An operator registers an agent, and later revokes it.
func Example_operator() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	node := must(nodetest.Start(ctx))
	defer func() { must(0, node.Stop()) }()
	c := must(client.New(client.Config{URLs: []string{node.URL}}))
	defer c.Close()

	operator := operate.Operator{Client: c, Key: node.Operator}
	agent := operate.Agent{ID: "builder", Type: pci.AgentPAT, Owner: "acme", Key: must(pci.GenerateKey()).Public()}
	fmt.Println(must(operator.Do(ctx, operate.RegisterAgent(agent))).Name)
	fmt.Println(must(operator.Do(ctx, operate.RevokeAgent("builder", "key leaked"))).Name)

	_, err := operator.Do(ctx, operate.RevokeAgent("nobody", ""))
	fmt.Println("denied:", errors.Is(err, operate.ErrDenied))
	// Output:
	// SUCCESS
	// SUCCESS
	// denied: true
}
