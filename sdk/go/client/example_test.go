package client_test

import (
	"context"
	"log"
	"os/exec"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/client"
)

// An agent asks its region before it runs a command. Package sdk/go/integration runs this against a real node.
func Example() {
	ctx := context.Background()
	c, err := client.New(client.Config{URLs: []string{"http://127.0.0.1:8420"}})
	if err != nil {
		log.Fatal(err)
	}

	key, err := pci.LoadKey("agent.key")
	if err != nil {
		log.Fatal(err)
	}

	recorder, err := c.OpenSession(ctx, "build-17", client.Sender{Key: key, AgentID: "builder"})
	if err != nil {
		log.Fatal(err)
	}

	// The function runs only if the region allows the call.
	call := client.Action{Tool: "Bash", Input: map[string]any{"command": "make test"}}
	_, err = recorder.Do(ctx, call, func(ctx context.Context) error {
		return exec.CommandContext(ctx, "make", "test").Run()
	})
	if err != nil {
		log.Print(err)
	}

	if err := recorder.Close(ctx); err != nil {
		log.Fatal(err)
	}
}
