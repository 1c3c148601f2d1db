package integration_test

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/bizra/bizra/node/nodetest"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/connect"
)

// With an invitation, an agent needs neither a URL nor a token.
func Example_invitation() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()

	node := must(nodetest.Start(ctx))
	defer func() { must(0, node.Stop()) }()
	inv := must(node.Invite(ctx, grant.Invite{Name: "builder", Role: grant.Agent})) // or connect.ReadInvitation("")

	profile := must(connect.Join(ctx, inv, connect.JoinOptions{}))
	conn := must(profile.Connect(connect.Options{}))
	defer conn.Leave()

	region := must(conn.Client(client.Config{}))
	session := must(region.OpenSession(ctx, "build-17", profile.Sender()))
	call := client.Action{Tool: "Bash", Input: map[string]any{"command": "make test"}}
	receipt := must(session.Do(ctx, call, func(context.Context) error { return nil }))
	fmt.Println("region", receipt.Region, "accepts the call of", receipt.AgentID+":", receipt.Accepted())

	_, err := connect.Join(ctx, inv, connect.JoinOptions{})
	fmt.Println("a second use is refused:", errors.Is(err, connect.ErrRefused))
	// Output:
	// region a accepts the call of builder: true
	// a second use is refused: true
}
