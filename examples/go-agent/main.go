// Command go-agent is an agent that submits a signed proof before each step, and acts only if the region accepts it. At
// the end it saves a bundle that anyone can use to verify its last step offline.
//
// Set BIZRA_INVITATION, or start `bizra dev` and set BIZRA_NODE as instructed. Then:
//
//	go run ./examples/go-agent
package main

import (
	"context"
	"crypto/rand"
	"flag"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/connect"
)

func main() {
	out := flag.String("out", "bundle.json", "output `file` for the bundle")
	flag.Parse()

	if err := run(*out); err != nil {
		log.Fatal(err)
	}
}

func run(out string) error {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()

	// Without an invitation the agent gets a new key, which `bizra dev` registers. A real one sets ClientOptions.Key.
	agent, err := connect.NewClient(ctx, connect.ClientOptions{})
	if err != nil {
		return err
	}
	defer agent.Close()

	session, err := agent.Region.OpenSession(ctx, "builder-"+strings.ToLower(rand.Text()), agent.Sender)
	if err != nil {
		return err
	}

	var last *outcome.Receipt
	for _, command := range []string{"make test", "make build", "rm -rf /"} {
		if last, err = step(ctx, session, command); err != nil {
			return err
		}
	}
	if err := session.Close(ctx); err != nil {
		return err
	}

	// A denial is on record too. Its bundle exists as soon as a certificate covers it.
	bundle, err := agent.Bundle(ctx, last)
	if err != nil {
		return err
	}
	return os.WriteFile(out, bundle, 0o600)
}

// step asks the region about a command, and records the result. A denial is a receipt, and not an error.
func step(ctx context.Context, session *client.Recorder, command string) (*outcome.Receipt, error) {
	action := client.Action{Tool: "Bash", Input: map[string]any{"command": command}}
	receipt, err := session.Do(ctx, action, func(context.Context) error {
		fmt.Println("allowed:", command) // a real agent runs the command here
		return nil
	})
	if receipt != nil && !receipt.Accepted() {
		fmt.Printf("denied: %s (%s)\n", command, receipt.Reason)
		return receipt, nil
	}
	return receipt, err
}
