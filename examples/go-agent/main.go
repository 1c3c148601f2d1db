// Command go-agent is an agent that submits a signed proof before each step, and acts only if the region accepts it.
// At the end it saves a bundle, with which anybody can verify its last step offline.
//
// Start `bizra dev`, and then:
//
//	go run ./examples/go-agent
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
)

func main() {
	node := flag.String("node", "http://127.0.0.1:8420", "`URL` of a node")
	out := flag.String("out", "bundle.json", "`file` for the bundle")
	flag.Parse()

	if err := run(*node, *out); err != nil {
		log.Fatal(err)
	}
}

func run(node, out string) error {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()

	region, err := client.New(client.Config{URLs: []string{node}})
	if err != nil {
		return err
	}
	defer region.Close()

	// `bizra dev` registers any new key under a free name. A real agent keeps its key: see pci.LoadKey.
	key, err := pci.GenerateKey()
	if err != nil {
		return err
	}
	name := fmt.Sprintf("builder-%.4x", key.Public())

	session, err := region.OpenSession(ctx, name, client.Sender{Key: key, AgentID: name})
	if err != nil {
		return fmt.Errorf("open a session (is `bizra dev` running?): %w", err)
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
	const wait = true
	bundle, err := region.Bundle(ctx, last.Digest, wait)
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
